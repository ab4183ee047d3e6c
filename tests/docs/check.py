#!/usr/bin/env python3
"""Checks the documentation: links, the benchmark chart and the README's commands.

The README's commands need etcdctl, from QUORATE_ETCD_BIN or PATH. They use Quorate's default ports, so this script
moves into a network namespace of its own where it may; elsewhere those ports must be free.
"""

import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True

import pages
import readme

ROOT = Path(__file__).resolve().parents[2]
ISOLATED = "DOCS_CHECK_ISOLATED"


def isolate() -> None:
    """Restarts this script in a new network namespace, if the system allows one."""
    if ISOLATED in os.environ or not shutil.which("unshare"):
        return
    unshare = ["unshare", "--net"] + ([] if os.geteuid() == 0 else ["--map-root-user"])
    with_loopback = [*unshare, "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if subprocess.run([*with_loopback, "true"], capture_output=True, check=False).returncode == 0:
        os.execvpe("unshare", [*with_loopback, sys.executable, *sys.argv], {**os.environ, ISOLATED: "1"})


def stale_chart() -> list[str]:
    """Reports a chart that was not drawn from the current records."""
    command = [sys.executable, str(ROOT / "benches/chart.py"), "--check"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    return [result.stderr.strip()] if result.returncode else []


def main() -> int:
    """Runs every check and prints the problems; returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the quorate binary that runs the README's commands")
    binary = parser.parse_args().binary.resolve()
    if not (binary.is_file() and os.access(binary, os.X_OK)):
        parser.error(f"{binary} is not an executable file")
    isolate()

    files = pages.find(ROOT)
    results = {
        f"links in {len(files)} pages": pages.broken_links(ROOT, files),
        "pages named in code": pages.missing_pages(ROOT),
        "benchmark chart": stale_chart(),
        "README commands": readme.run([ROOT / "README.md", ROOT / "docs/etcd/compatibility.md"], binary),
    }
    for name, problems in results.items():
        print(f"{'FAILED' if problems else 'ok'}: {name}")
        for problem in problems:
            print(f"  {problem}")
    return 1 if any(results.values()) else 0


if __name__ == "__main__":
    sys.exit(main())
