"""Compares the Go module's packages with apidiff, which leaves out the internal ones."""

import subprocess
import tempfile
from pathlib import Path


def breaks(old: Path, new: Path) -> list[str]:
    before, after = (_run(directory, "go", "list", "-m").strip() for directory in (old, new))
    if before != after:
        return [f"the module {before} is now {after}"]
    with tempfile.NamedTemporaryFile() as exported:
        _run(old, "apidiff", "-m", "-w", exported.name, before)
        report = _run(new, "apidiff", "-m", "-incompatible", exported.name, after)
    return [line.removeprefix("- ") for line in report.splitlines()]


def _run(directory: Path, *command: str) -> str:
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} failed in {directory}: {result.stderr}")
    return result.stdout
