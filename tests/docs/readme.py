"""Runs the commands in the `sh` blocks of the README and of pages that continue it, in order, in a temporary directory.

Each must exit with 0. If a `text` block directly follows the `sh` block, the commands must print its lines. These need more:

- Cargo is not run. The build of `cargo dev` is replaced by a link to the given binary, and the gate runs the tests.
- Helm is not run; `tests/full kubernetes` installs the chart.
- The benchmark runs only one round, with fewer writes, because a debug build on a slow host cannot keep up.
- `export` changes the environment of the commands after it.
- A command that ends with `&` is a server, which must exit with 0 on SIGTERM at the end. The next command starts at
  once, as it does when a reader pastes the block.
- `cargo dev` is interactive. Once its cluster responds, it is told to quit.
"""

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))

import pages
from launcher import wait_for

DEV = "cargo dev"
TEST = "cargo test --workspace"
BENCHMARK = "quorate bench failover"
CLIENT_PORT = 2379
TIMEOUT_S = 60
OUTPUT_BLOCK = re.compile(r"\s*```text\n(.*?)^```$", re.MULTILINE | re.DOTALL)


class CommandFailed(Exception):
    """A command did not do what the README says."""


def blocks(page: Path) -> list[tuple[list[str], list[str]]]:
    """Returns the commands of each block, and the lines that they must print."""
    text, found = page.read_text(), []
    for block in pages.CODE_BLOCK.finditer(text):
        if block["language"] not in ("sh", "bash", "shell"):
            continue
        lines = block["code"].replace("\\\n", " ").splitlines()
        commands = [command for line in lines if (command := f" {line}".partition(" # ")[0].strip())]
        output = OUTPUT_BLOCK.match(text, block.end())
        found.append((commands, output[1].splitlines() if output else []))
    return found


def client_port_is_free() -> bool:
    """Tests the port by binding it, so that no request reaches somebody else's server."""
    try:
        socket.create_server(("127.0.0.1", CLIENT_PORT)).close()
    except OSError:
        return False
    return True


class Process:
    """A shell command in its own process group, with its output in a file."""

    def __init__(self, command: str, shell: "Shell") -> None:
        self.command = command
        descriptor, name = tempfile.mkstemp(suffix=".log", dir=shell.directory)
        self.log = Path(name)
        self.child = subprocess.Popen(
            ["bash", "-e", "-o", "pipefail", "-c", command],
            cwd=shell.directory,
            env=shell.environment,
            stdin=subprocess.PIPE,
            stdout=descriptor,
            stderr=descriptor,
            start_new_session=True,
        )
        os.close(descriptor)
        shell.cleanup.callback(self.kill)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def failure(self, what: str) -> CommandFailed:
        return CommandFailed(f"`{self.command}` {what}. Its output:\n{self.output()[-2000:]}")

    def wait_until(self, condition: Callable[[], bool], what: str) -> None:
        """Polls the condition while the process runs."""
        try:
            wait_for(what, lambda: self.child.poll() is not None or condition(), timeout=TIMEOUT_S)
        except AssertionError:
            raise self.failure(f"did not {what}") from None
        if self.child.returncode is not None:
            raise self.failure(f"exited, and did not {what}")

    def finish(self, typed: str = "") -> None:
        """Sends the rest of the input and expects exit code 0."""
        try:
            self.child.communicate(typed.encode(), timeout=TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise self.failure(f"did not exit within {TIMEOUT_S} s") from None
        if self.child.returncode != 0:
            raise self.failure(f"exited with {self.child.returncode}")

    def kill(self) -> None:
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
            self.child.wait()


class Shell:
    """The state that a reader's terminal keeps between commands."""

    def __init__(self, binary: Path, etcdctl: Path, cleanup: contextlib.ExitStack) -> None:
        self.binary = binary
        self.cleanup = cleanup
        self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-readme-")))
        # The caller's QUORATE_* and ETCDCTL_* variables could point the commands at a real cluster.
        home = str(self.directory)
        self.environment = {"PATH": f"{etcdctl.parent}:{os.defpath}", "HOME": home, "TMPDIR": home}
        self.servers: list[Process] = []

    def run(self, command: str) -> list[str]:
        """Runs one command of the README. Returns the lines that an ordinary command has printed."""
        if command == DEV:
            link = self.directory / "target/debug/quorate"
            link.parent.mkdir(parents=True)
            link.symlink_to(self.binary)
            dev = Process("target/debug/quorate dev", self)
            dev.wait_until(lambda: self.cluster_responds(dev.output()), "start a cluster")
            dev.finish("quit\n")
        elif command == TEST or command.startswith("helm install "):
            pass
        elif command == BENCHMARK:
            Process(f"target/debug/{BENCHMARK} --rounds 1 --write-interval-ms 10", self).finish()
        elif command.startswith("export "):
            process = Process(f"{command}; env -0", self)
            process.finish()
            self.environment = dict(entry.split("=", 1) for entry in process.output().split("\0") if entry)
        elif command.endswith("&"):
            self.servers.append(Process(f"exec {command.removesuffix('&').strip()}", self))
        else:
            process = Process(command, self)
            process.finish()
            return process.output().splitlines()
        return []

    def cluster_responds(self, output: str) -> bool:
        """Tests whether the first list of addresses in the output of `quorate dev` leads to a cluster."""
        seeds = re.search(r"127\.0\.0\.1:\d+(,127\.0\.0\.1:\d+)+", output)
        if not seeds:
            return False
        status = [str(self.binary), "status", "--seeds", seeds[0], "--deadline-ms", "2000"]
        return subprocess.run(status, env=self.environment, capture_output=True, check=False).returncode == 0

    def stop_servers(self) -> None:
        for server in self.servers:
            server.child.terminate()
            server.finish()


def run(files: list[Path], binary: Path) -> list[str]:
    """Runs the commands up to the first failure, and reports that."""
    listed = [block for file in files for block in blocks(file)]
    if not any(command.startswith("quorate ") for commands, _ in listed for command in commands):
        return ["no page has an sh block with a quorate command"]
    etcdctl = shutil.which("etcdctl", path=os.environ.get("QUORATE_ETCD_BIN"))
    if not etcdctl:
        return ["etcdctl was not found; run tests/etcd/install DIR and set QUORATE_ETCD_BIN to DIR/usr/bin"]
    if not client_port_is_free():
        return [f"port {CLIENT_PORT} is in use and no network namespace is available; stop that server first"]
    with contextlib.ExitStack() as cleanup:
        shell = Shell(binary, Path(etcdctl).absolute(), cleanup)
        try:
            for commands, expected in listed:
                printed = [line for command in commands for line in shell.run(command)]
                if missing := [line for line in expected if line not in printed]:
                    raise CommandFailed(f"{commands} printed {printed}, which lacks {missing}")
            shell.stop_servers()
        except CommandFailed as failure:
            logs = [f"The output of `{server.command}`:\n{server.output()[-2000:]}" for server in shell.servers]
            return [str(failure), *logs]
    return []
