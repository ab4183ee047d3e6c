"""Runs `quorate run` on two hosts, with a third replica and a client. Needs root, iproute2, curl and keepalived."""

import argparse
import asyncio
import shutil
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import role_failover
import role_faults
from hosts import isolate_benchmark, isolated_network


async def run(options: argparse.Namespace, directory: Path) -> bool:
    binary = options.quorate.resolve()
    if options.scenario == "failover":
        await role_failover.compare(binary, directory, options.rounds)
        return True
    if options.scenario == "faults":
        return await role_faults.check(binary, directory, options.count)
    # Only this scenario needs pymilvus.
    import role_milvus

    return await role_milvus.move(binary, directory, options.milvus.resolve())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True, help="the quorate binary")
    scenarios = parser.add_subparsers(dest="scenario", required=True)
    scenarios.add_parser("failover", help=role_failover.__doc__).add_argument("--rounds", type=int, default=9)
    scenarios.add_parser("faults", help=role_faults.__doc__).add_argument("--count", type=int, default=200)
    milvus = scenarios.add_parser("milvus", help="A standalone Milvus moves between the hosts. Needs the setup of benches/milvus/README.md.")
    milvus.add_argument("--milvus", type=Path, required=True, help="the directory that benches/milvus/install.py has filled")
    options = parser.parse_args()
    with ExitStack() as stack:
        if options.scenario == "failover":
            # keepalived cannot track a process in a PID namespace.
            stack.enter_context(isolated_network())
        else:
            isolate_benchmark()
        directory = Path(tempfile.mkdtemp(prefix="quorate-roles-"))
        passed = asyncio.run(run(options, directory))
    if not passed:
        print(f"failed; the logs are in {directory}", file=sys.stderr)
        return 1
    shutil.rmtree(directory, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
