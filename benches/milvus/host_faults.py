"""Runs commands, and makes processes behave as if their host had frozen, lost power or lost a link.

The firewall rules apply only to the benchmark's own network namespace.
"""

import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path


def run(*command: str, stdin: str | None = None) -> str:
    return subprocess.run(command, input=stdin, check=True, capture_output=True, text=True).stdout


@contextmanager
def firewall(rules: list[str]) -> Iterator[None]:
    lines = "".join(f"-A OUTPUT -p tcp {rule}\n" for rule in rules)
    run("iptables-restore", stdin=f"*filter\n{lines}COMMIT\n")
    try:
        yield
    finally:
        run("iptables", "-F", "OUTPUT")


def descendants(pid: int) -> list[int]:
    """The process, its children, their children and so on."""
    found = [pid]
    for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
        # A child can exit after it has been listed.
        with suppress(FileNotFoundError, ProcessLookupError):
            found += descendants(int(child))
    return found


def state_of(pid: int) -> str:
    """`running`, `suspended` or `gone`."""
    try:
        code = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0]
    except (FileNotFoundError, ProcessLookupError):
        return "gone"
    return {"Z": "gone", "X": "gone", "T": "suspended"}.get(code, "running")


@contextmanager
def frozen(*pids: int) -> Iterator[None]:
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        # Children first, so that this does not undo a suspension by their parent.
        for pid in reversed(pids):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


def sockets(pids: list[int]) -> Iterator[tuple[str, str, str]]:
    """The state, local port and remote port of each TCP socket of these processes."""
    for line in run("ss", "--tcp", "--all", "--numeric", "--processes", "--no-header").splitlines():
        if any(int(owner) in pids for owner in re.findall(r"pid=(\d+)", line)):
            state, _, _, local, remote = (column.rpartition(":")[2] for column in line.split()[:5])
            yield state, local, remote


def cut_off(pid: int, ports: list[int]) -> AbstractContextManager[None]:
    """Drops all packets between these ports and a process with its descendants, which must have a group id of their own."""
    group = Path(f"/proc/{pid}").stat().st_gid
    outgoing = [f"-m owner --gid-owner {group} --dport {port} -j DROP" for port in ports]
    connections = [(local, remote) for _, local, remote in sockets(descendants(pid)) if remote in map(str, ports)]
    return firewall(outgoing + [f"--sport {remote} --dport {local} -j DROP" for local, remote in connections])


@contextmanager
def powered_off(pid: int) -> Iterator[None]:
    """Kills a process and its descendants. No packet leaves their sockets or reaches their ports."""
    pids = descendants(pid)
    for each in pids:
        os.kill(each, signal.SIGSTOP)
    rules = []
    for state, local, remote in sockets(pids):
        if state == "LISTEN":
            rules += [f"--sport {local} -j DROP", f"--dport {local} -j DROP"]
        else:
            rules += [f"--sport {local} --dport {remote} -j DROP", f"--sport {remote} --dport {local} -j DROP"]
    with firewall(rules):
        for each in reversed(pids):
            os.kill(each, signal.SIGKILL)
        yield
