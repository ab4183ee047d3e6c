"""Runs commands, and makes processes behave as if their host had frozen or lost power.

The firewall rules apply only to the benchmark's own network namespace.
"""

import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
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
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [pid, *(descendant for child in children for descendant in descendants(int(child)))]


def is_alive(pid: int) -> bool:
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False


@contextmanager
def frozen(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


@contextmanager
def powered_off(pid: int) -> Iterator[None]:
    """Kills a process and its descendants. No packet leaves their sockets or reaches their ports."""
    pids = descendants(pid)
    for each in pids:
        os.kill(each, signal.SIGSTOP)
    rules = []
    for line in run("ss", "--tcp", "--all", "--numeric", "--processes", "--no-header").splitlines():
        if any(int(owner) in pids for owner in re.findall(r"pid=(\d+)", line)):
            state, _, _, local, remote = (column.rpartition(":")[2] for column in line.split()[:5])
            if state == "LISTEN":
                rules += [f"--sport {local} -j DROP", f"--dport {local} -j DROP"]
            else:
                rules += [f"--sport {local} --dport {remote} -j DROP", f"--sport {remote} --dport {local} -j DROP"]
    with firewall(rules):
        for each in reversed(pids):
            os.kill(each, signal.SIGKILL)
        yield
