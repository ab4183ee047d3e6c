#!/usr/bin/env python3
"""Follows docs/build/tutorial.md in a temporary directory, with Quorate's last commit from a git URL, and checks the results.

One shell runs the `sh` blocks, and writes each block whose preceding line names a file. Only `URL` is replaced.
"""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True

import pages

ROOT = Path(__file__).resolve().parents[2]
FILE_CAPTION = re.compile(r"^`(\S+)`:\n\n\Z", re.MULTILINE)
# The page's `wait_for` has no timeout. This one includes a build of all dependencies.
TIMEOUT_S = 45 * 60


def git_source() -> str:
    """The value of a dependency's `git`. Cargo would otherwise take the default branch."""
    command = ["git", "rev-parse", "--path-format=absolute", "--git-common-dir", "HEAD"]
    repository, commit = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    return f'"{Path(repository).as_uri()}", rev = "{commit}"'


def script(page: str) -> str:
    steps = []
    for block in pages.CODE_BLOCK.finditer(page):
        if caption := FILE_CAPTION.search(page[: block.start()]):
            steps.append(f"printf %s {shlex.quote(block['code'])} > {caption[1]}")
        elif block["language"] == "sh":
            steps.append(block["code"])
    return "\n".join(steps)


def run(commands: str, directory: Path) -> None:
    # These would move the binary, or point it at another cluster.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "CARGO_TARGET_DIR"))}
    with subprocess.Popen(["bash", "-eu", "-c", commands], cwd=directory, env=environment, process_group=0) as shell:
        try:
            assert shell.wait(TIMEOUT_S) == 0, "a command of the tutorial failed"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)


def apples(log: Path) -> list[int]:
    return [int(count) for count in re.findall(r"^apples (\d+)$", log.read_text(), re.MULTILINE)]


def check(project: Path) -> None:
    assert (project / "dev.log").read_text().count("SIGKILL") == 1, "one replica must have been killed"
    first, second = apples(project / "first.log"), apples(project / "second.log")
    assert first == list(range(1, len(first) + 1)), f"a count was lost or repeated: {first}"
    assert "apples" in (project / "first.log").read_text().partition("pears")[2], "the apples stopped with the leader"
    # The first worker may have been killed between a commit and its line.
    assert second[0] - first[-1] in (1, 2), f"the second worker continued {first} with {second}"
    assert "operator_address" in (project / "denied.json").read_text(), "the client port must name the operators' address"
    assert '"kvs"' in (project / "row.json").read_text(), "the operators' address must return the row"


def main() -> None:
    page = (ROOT / "docs/build/tutorial.md").read_text().replace('"URL"', git_source())
    with tempfile.TemporaryDirectory(prefix="quorate-tutorial-") as directory:
        run(script(page), Path(directory))
        check(Path(directory, "ticker"))
    print("the tutorial works as written")


if __name__ == "__main__":
    main()
