"""examples/scheduler as a StatefulSet: while jobs arrive, its leaders fail, its operators' port is turned off and on, and it grows."""

import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cluster import fails, leader, worker_login
from namespace import ROOT, Namespace
from release import BACKUPS, Release
from workers_scenario import roll_out_workers

VARIABLES_AND_FILES = """
extraEnv:
  - name: API_TOKEN
    valueFrom:
      secretKeyRef: {name: scheduler, key: token}
envFrom:
  - configMapRef: {name: scheduler}
extraVolumes:
  - name: credentials
    secret: {secretName: scheduler}
extraVolumeMounts:
  - {name: credentials, mountPath: /etc/scheduler, readOnly: true}
"""


def install(namespace, release):
    """Installs the chart with the values that the manual shows, and with variables and a file for the program."""
    values = namespace.directory / "values.yaml"
    values.write_text((ROOT / "docs/build/production.md").read_text().split("```yaml")[1].split("```")[0] + VARIABLES_AND_FILES)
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


def check_client_port(namespace):
    """Every pod's client port denies an operator's calls, and says where to make them."""
    for pod in namespace.pods:
        for command in ("snapshot save -", "member remove quorate-1", "table list", "pool delete shards 0"):
            run = partial(namespace.kubectl, "exec", pod, "--", "quorate", *command.split(), "--seeds=127.0.0.1:2379")
            assert "operator_address" in (denial := fails(run)), denial


def change_cluster(namespace, release):
    check_client_port(namespace)
    # During each of these updates, only some pods have the operators' port.
    release.upgrade("operatorPort=false")
    namespace.kubectl("exec", "quorate-0", "--", "quorate", "table", "list", "--seeds=127.0.0.1:2379")
    # The reconciler has needed this policy to reach the old pods. The kit enforces none.
    namespace.get("networkpolicy", "quorate-operators")
    release.upgrade("operatorPort=true")
    release.scale(5)
    namespace.wait_for_dns()
    check_client_port(namespace)
    release.test()
    release.back_up("backup-of-five")


def scenario(namespace, binary):
    release = Release(namespace)
    install(namespace, release)
    namespace.wait_for_dns()
    # These run `quorate` from the same image.
    release.test()
    release.back_up("backup")

    scheduler = ["env", f"QUORATE_SEEDS={','.join(namespace.pod_addresses())}", f"QUORATE_USER={worker_login(namespace)}", binary]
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
            change_cluster(namespace, release)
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
