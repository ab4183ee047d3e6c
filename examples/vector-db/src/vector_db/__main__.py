"""An example vector database on Quorate."""

import argparse
import asyncio
import contextlib
import shutil
from pathlib import Path

from . import worker


def main() -> None:
    parser = argparse.ArgumentParser(prog="vector-db", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)

    demo = commands.add_parser("demo", help="start three replicas and eight workers, load vectors and search")
    demo.add_argument("--quorate", default="quorate", help="the quorate binary (default: from PATH)")
    demo.add_argument("--rows", type=int, default=20_000, help="vectors to load (default: %(default)s)")
    demo.add_argument("--port", type=int, default=0, help="the proxies' port (default: a free one)")
    demo.add_argument("--stay", action="store_true", help="keep running until Ctrl-C")

    one = commands.add_parser("worker", help="run one worker; on SIGTERM it exits once others have taken over")
    one.add_argument("kind", choices=worker.KINDS)
    one.add_argument("--name", required=True, help="unique among the workers of this kind")
    one.add_argument("--storage", required=True, type=Path, help="the directory that all workers share")
    one.add_argument("--seeds", default="127.0.0.1:2379", help="Quorate's replicas (default: %(default)s)")
    one.add_argument("--listen", default="127.0.0.1:0", help="HOST:PORT at which others reach this worker")
    one.add_argument("--ttl", type=int, default=5, help="seconds until a silent worker is replaced (default: 5)")
    one.add_argument(
        "--gc-interval",
        type=int,
        default=60,
        help="seconds between an index node's scans for files to delete; 0 for none (default: %(default)s)",
    )

    args = parser.parse_args()
    with contextlib.suppress(KeyboardInterrupt):
        if args.command == "worker":
            seeds = args.seeds.split(",")
            asyncio.run(worker.run(args.kind, args.name, seeds, args.storage, args.listen, args.ttl, args.gc_interval))
        elif not shutil.which(args.quorate):
            parser.error(f"cannot run {args.quorate}; pass the binary's path with --quorate")
        elif args.rows < 1 or not 0 <= args.port < 65_536:
            parser.error("--rows must be positive, and --port from 0 to 65535")
        else:
            # Imported late, because workers should not pay for loading pymilvus.
            from .demo import run

            run(args.quorate, args.rows, args.port, args.stay)


if __name__ == "__main__":
    main()
