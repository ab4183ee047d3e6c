"""Runs one real etcd client against a new cluster. `tests/full etcd-clients` installs the clients and calls this.

    python main.py QUORATE_BINARY CLIENT
"""

import contextlib
import importlib
import sys
import tempfile
import time
from pathlib import Path

from support import Cluster, Processes


def main(binary, client):
    module = importlib.import_module(f"with_{client}")
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as directory, contextlib.closing(Processes(Path(directory))) as processes:
        try:
            module.run(Cluster(binary, processes), processes)
        except Exception:
            for log in sorted(Path(directory).glob("*.log")):
                print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-25:], sep="\n")
            raise
    print(f"{client}: passed in {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
