"""Runs one real etcd client against a new cluster. `tests/full etcd-clients` installs the clients and calls this.

    PYTHONPATH=../launcher python main.py QUORATE_BINARY CLIENT
"""

import importlib
import sys
import time

from launcher import on_loopback
from support import Cluster


def main(binary, client):
    module = importlib.import_module(f"with_{client}")
    began = time.monotonic()
    with Cluster([binary, "serve"], on_loopback("abc")) as cluster:
        cluster.form()
        module.run(cluster)
    print(f"{client}: passed in {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
