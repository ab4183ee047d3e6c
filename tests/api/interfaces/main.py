"""Compares the interfaces other than the Rust API with the last release's. See ../README.md."""

import argparse
import lzma
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import chart_values
import command_line
import go_client
import protos
import python_client

ROOT = Path(__file__).resolve().parents[3]
BASELINE = Path(__file__).with_name("baseline.tar.xz")
# The path that defines each interface, and the function that compares two versions of that path.
INTERFACES = {
    "proto": protos.breaks,
    "docs/reference": command_line.breaks,
    "deploy/helm/quorate/values.schema.json": chart_values.breaks,
    "clients/python/src/quorate_worker": python_client.breaks,
    "clients/go": go_client.breaks,
}


def record(commit: str) -> None:
    BASELINE.write_bytes(lzma.compress(subprocess.check_output(["git", "archive", commit, *INTERFACES], cwd=ROOT)))


def check() -> None:
    problems = []
    with tempfile.TemporaryDirectory() as old:
        subprocess.run(["tar", "-xC", old], input=lzma.decompress(BASELINE.read_bytes()), check=True)
        for path, breaks in INTERFACES.items():
            problems += [f"{path}: {found}" for found in breaks(Path(old, path), ROOT / path)]
    known = tomllib.loads((ROOT / "tests/api/known-breaks.toml").read_text())["interfaces"]
    gone = [f"{each}: not a break; remove it from the known breaks" for each in known if each not in problems]
    if problems := [each for each in problems if each not in known] + gone:
        sys.exit("\n".join([*problems, "An interface differs from the last release's. See tests/api/README.md."]))
    print(f"compared {', '.join(INTERFACES)}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", metavar="COMMIT", help="record this commit as the baseline")
    if commit := parser.parse_args().record:
        record(commit)
    else:
        check()
