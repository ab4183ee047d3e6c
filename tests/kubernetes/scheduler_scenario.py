"""examples/scheduler as a StatefulSet: its leader is killed, and the next leader's pod is deleted, while jobs arrive."""

import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import leader
from namespace import ROOT, Namespace
from release import BACKUPS, Release
from workers_scenario import roll_out_workers


def install(namespace, release):
    """Installs the chart with the values that the manual shows."""
    values = namespace.directory / "values.yaml"
    values.write_text((ROOT / "docs/build/production.md").read_text().split("```yaml")[1].split("```")[0])
    namespace.kubectl("create", "secret", "generic", "scheduler", "--from-literal=token=sesame")
    # The chart's own variable must win, or no replica would start.
    namespace.kubectl("create", "configmap", "scheduler", "--from-literal=BUCKET=jobs", "--from-literal=QUORATE_NAME=wrong")
    release.install(*BACKUPS, flags=[f"--values={values}"])


def check_pods(namespace):
    for pod in ("quorate-0", "quorate-1", "quorate-2"):
        found = namespace.kubectl("exec", pod, "--", "sh", "-c", "echo $API_TOKEN $BUCKET $(cat /etc/scheduler/token)")
        assert found == b"sesame jobs sesame\n", (pod, found)
    listing = json.loads(namespace.kubectl("exec", "quorate-0", "--", "quorate", "table", "list", "--output=json"))
    assert {table["name"]: table["rows"] for table in listing["tables"]}["reports"] == 1, listing


def fail_leaders(namespace, accepted):
    def wait_for_jobs():
        count = len(accepted)
        namespace.wait("more jobs are accepted", lambda: len(accepted) > count + 5)

    wait_for_jobs()
    name = leader(namespace)
    restarts = namespace.pods[name].restarts
    namespace.kill(name)
    namespace.wait(f"{name} has restarted", lambda: namespace.pods[name].restarts > restarts)
    namespace.wait_ready(3)
    wait_for_jobs()

    name = leader(namespace)
    old = namespace.pods[name]
    namespace.kubectl("delete", "pod", name)
    namespace.wait_ready(3, replaced=[old])
    wait_for_jobs()


def scenario(namespace, binary):
    release = Release(namespace)
    install(namespace, release)
    namespace.wait_for_dns()
    # These run `quorate` from the same image.
    release.test()
    release.back_up("backup")

    scheduler = ["env", f"QUORATE_SEEDS={','.join(namespace.pod_addresses())}", binary]
    output = namespace.directory / "worker.txt"
    with output.open("wb") as file:
        worker = namespace.start(*scheduler, "worker", "worker-1", stdout=file)
    accepted, done = [], threading.Event()

    def submit():
        while not done.wait(0.2):
            payload = f"job-{len(accepted)}"
            namespace.run(*scheduler, "submit", payload)
            accepted.append(payload)

    def ran():
        return [line.split()[-1] for line in output.read_text().splitlines() if " runs " in line]

    with ThreadPoolExecutor() as background:
        submitting = background.submit(submit)
        try:
            fail_leaders(namespace, accepted)
        finally:
            done.set()
            submitting.result()
    namespace.wait("every job has run", lambda: set(accepted) <= set(ran()))
    assert sorted(ran()) == sorted(accepted), "a job ran twice"
    check_pods(namespace)
    print(f"passed: {len(accepted)} jobs ran once each, and no call failed")
    worker.terminate()
    roll_out_workers(namespace)


def main(binary, directory):
    namespace = Namespace("scheduler", Path(directory))
    try:
        scenario(namespace, binary)
    finally:
        namespace.save_diagnostics()
        namespace.close()


main(*sys.argv[1:])
