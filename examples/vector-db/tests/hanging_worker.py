"""Runs a worker whose storage hangs, like a dead network mount, while the file in the first argument exists.

The second argument delays each access by so many seconds.
"""

import sys
import time
from pathlib import Path

from vector_db.__main__ import main
from vector_db.storage import Storage

flag, delay = Path(sys.argv.pop(1)), float(sys.argv.pop(1))


def hanging(method):
    def call(*arguments):
        while flag.exists():
            time.sleep(0.1)
        time.sleep(delay)
        return method(*arguments)

    return call


Storage.get, Storage.create = hanging(Storage.get), hanging(Storage.create)
main()
