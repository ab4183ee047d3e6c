"""Runs a worker whose storage hangs, like a dead network mount, while the file in the first argument exists."""

import sys
import time
from pathlib import Path

from vector_db.__main__ import main
from vector_db.storage import Storage

flag = Path(sys.argv.pop(1))


def hanging(method):
    def call(*arguments):
        while flag.exists():
            time.sleep(0.1)
        return method(*arguments)

    return call


Storage.get, Storage.create = hanging(Storage.get), hanging(Storage.create)
main()
