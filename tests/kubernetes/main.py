"""Runs scenarios on the node of a Kubernetes cluster, several at a time. `run` starts the cluster and calls this."""

import argparse
import shutil
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import addresses_scenario
import drain_scenario
import drill_scenario
import helm_scenarios
import kustomize_scenarios
import memory_scenario
import restore_scenarios
from namespace import Namespace

SCENARIOS = [
    drill_scenario.drill,
    drain_scenario.drain,
    addresses_scenario.swapped_addresses,
    *restore_scenarios.SCENARIOS,
    *kustomize_scenarios.SCENARIOS,
    *helm_scenarios.SCENARIOS,
]
BY_NAME = {scenario.__name__.replace("_", "-"): scenario for scenario in SCENARIOS}
DEFAULT = list(BY_NAME)
# It has a stage of its own.
BY_NAME["memory"] = memory_scenario.memory
# The first suspends kube-proxy, and the second chooses the next pod's address. Both affect the whole node.
RUN_ALONE = ("drain", "swapped-addresses")


def passes(name, directory):
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    start = time.monotonic()
    namespace = Namespace(name, directory)
    try:
        BY_NAME[name](namespace)
    except Exception:  # noqa: BLE001 - reported, so that the other scenarios still run
        print(f"FAILED {name}, see {directory}\n{traceback.format_exc()}", flush=True)
        namespace.save_diagnostics()
        return False
    finally:
        namespace.close()
    print(f"passed {name} in {time.monotonic() - start:.0f} s: {'; '.join(namespace.notes)}", flush=True)
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logs", type=Path, required=True)
    parser.add_argument("--jobs", type=int, required=True)
    parser.add_argument("scenarios", nargs="*")
    arguments = parser.parse_args()
    if unknown := set(arguments.scenarios) - set(BY_NAME):
        parser.error(f"there is no scenario {min(unknown)}; choose from: {' '.join(BY_NAME)}")
    names = arguments.scenarios or DEFAULT

    def run(name):
        return passes(name, arguments.logs / name)

    results = [run(name) for name in names if name in RUN_ALONE]
    with ThreadPoolExecutor(arguments.jobs) as pool:
        results += pool.map(run, [name for name in names if name not in RUN_ALONE])
    print(f"{sum(results)} of {len(results)} scenarios passed")
    return 0 if all(results) else 1


sys.exit(main())
