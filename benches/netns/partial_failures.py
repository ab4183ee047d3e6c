"""Measures what clients see while the leader's network partly fails. Needs root, iproute2 and nftables."""

import argparse
import asyncio
import json
import shutil
import statistics
import sys
import tempfile
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path
from threading import Barrier

from availability import FIRST_SECONDS, Round, medians
from hosts import isolate_benchmark
from link_faults import FAULTS
from partial_trial import Trial

# Each trial takes one of 255 subnets.
ROUNDS_MAX = 20
CONTROL_PERCENT_MIN = 99


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True, help="the quorate binary")
    parser.add_argument("--etcd", type=Path, help="an etcd binary to compare with")
    parser.add_argument("--writer", type=Path, required=True, help="the binary built from writer/")
    parser.add_argument("--fault", default=",".join(FAULTS), help="any of %(default)s")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=20, help="the duration of a fault")
    parser.add_argument("--jobs", type=int, default=4, help="trials at a time")
    options = parser.parse_args()
    if unknown := set(options.fault.split(",")) - set(FAULTS):
        parser.error(f"unknown fault: {', '.join(unknown)}")
    if not 1 <= options.rounds <= ROUNDS_MAX or options.seconds <= FIRST_SECONDS or options.jobs < 1:
        parser.error(f"use 1 to {ROUNDS_MAX} rounds, more than {FIRST_SECONDS} seconds and at least one job")
    for program in (options.quorate, options.etcd, options.writer):
        if program and not program.is_file():
            parser.error(f"{program} is not a file")
    return options


def run(trial: Trial, all_ready: Barrier) -> dict[str, Round]:
    directory = Path(tempfile.mkdtemp(prefix="quorate-partial-"))
    try:
        clients = asyncio.run(trial.run(directory, all_ready))
    except BaseException as error:
        all_ready.abort()
        error.add_note(f"{trial.system}, fault {trial.fault}: the logs are in {directory}")
        raise
    shutil.rmtree(directory)
    for client, figures in clients.items():
        print(trial.fault, client, figures, file=sys.stderr)
    return clients


def run_together(trials: list[Trial]) -> list[dict[str, Round]]:
    """The faults begin together, because a cluster that starts or ends stalls the CPU and the disk of the others."""
    all_ready = Barrier(len(trials))
    with ThreadPoolExecutor(len(trials)) as pool:
        runs = [pool.submit(run, trial, all_ready) for trial in trials]
    if errors := [error for one in runs if (error := one.exception())]:
        raise BaseExceptionGroup("a trial broke", errors)
    return [one.result() for one in runs]


def main() -> None:
    options = parse_options()
    isolate_benchmark()
    # Both systems get a fault side by side, so that a slow period of the machine affects both.
    trials = options.rounds * [
        Trial(system, program.absolute(), options.writer.absolute(), fault, options.seconds)
        for fault in dict.fromkeys(options.fault.split(","))
        for system, program in (("quorate", options.quorate), ("etcd", options.etcd))
        if program
    ]
    results: dict[tuple[str, str], list[Round]] = defaultdict(list)
    for first in range(0, len(trials), options.jobs):
        batch = trials[first : first + options.jobs]
        for trial, clients in zip(batch, run_together(batch), strict=True):
            for client, figures in clients.items():
                results[trial.fault, client].append(figures)
    for (fault, client), rounds in results.items():
        setting = {"system": client, "fault": fault, "seconds": options.seconds, "jobs": options.jobs}
        print(json.dumps(setting | medians(rounds) | {"each": [asdict(one) for one in rounds]}))
    controls = [one.on_time_percent for (fault, _), rounds in results.items() if fault == "none" for one in rounds]
    if controls and statistics.mean(controls) < CONTROL_PERCENT_MIN:
        sys.exit("writes were late without a fault, so the figures are not valid; use an idle machine, a release build or fewer jobs")


if __name__ == "__main__":
    main()
