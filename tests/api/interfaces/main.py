"""Compares the interfaces other than the Rust API with each release's. See ../README.md."""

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
RELEASES = Path(__file__).with_name("releases")
# The path that defines each interface, and the function that compares two versions of that path.
INTERFACES = {
    "proto": protos.breaks,
    "docs/reference": command_line.breaks,
    "deploy/helm/quorate/values.schema.json": chart_values.breaks,
    "clients/python/src/quorate_worker": python_client.breaks,
    "clients/go": go_client.breaks,
}


def record(commit: str) -> None:
    manifest = tomllib.loads(subprocess.check_output(["git", "show", f"{commit}:Cargo.toml"], cwd=ROOT, text=True))
    path = RELEASES / f"{manifest['workspace']['package']['version']}.tar.xz"
    if path.exists():
        sys.exit(f"{path} exists; the files of a release do not change")
    path.write_bytes(lzma.compress(subprocess.check_output(["git", "archive", commit, *INTERFACES], cwd=ROOT)))


def check() -> None:
    problems = []
    for archive in sorted(RELEASES.iterdir()):
        release = archive.name.removesuffix(".tar.xz")
        with tempfile.TemporaryDirectory() as old:
            subprocess.run(["tar", "-xC", old], input=lzma.decompress(archive.read_bytes()), check=True)
            for path, breaks in INTERFACES.items():
                problems += [f"{release}: {path}: {found}" for found in breaks(Path(old, path), ROOT / path)]
        print(f"{release}: compared {', '.join(INTERFACES)}")
    if problems:
        sys.exit("\n".join([*problems, "An interface differs from a release's. See tests/api/README.md."]))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", metavar="COMMIT", help="record this commit as a release")
    if commit := parser.parse_args().record:
        record(commit)
    else:
        check()
