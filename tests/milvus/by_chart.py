"""The Helm commands of docs/etcd/milvus.md. Runs on the node; the argument is Milvus' chart."""

import base64
import json
import subprocess
import sys
import time
from contextlib import contextmanager

from kafka import broker
from support import LOGS, TIMEOUT_S, User, run, step, until

WAIT = ("--wait", f"--timeout={TIMEOUT_S}s")
TASKS = ("ctr", "-n", "k8s.io", "tasks")
COORDINATORS = ("rootcoord", "querycoord", "datacoord")


def get(*what):
    return json.loads(run("kubectl", "get", "-o", "json", *what))


def container(pod):
    return pod["status"]["containerStatuses"][0]


def task(pod):
    return container(pod)["containerID"].removeprefix("containerd://")


def replicas():
    return get("-n", "coordinator", "pods", "quorate-0", "quorate-1", "quorate-2")["items"]


def running():
    """When each running container of Milvus started."""
    return {pod["metadata"]["name"]: container(pod)["state"].get("running") for pod in get("pods")["items"]}


def holder(role):
    """The address of the pod that has this role, if any."""
    request = json.dumps({"key": base64.b64encode(f"by-dev/meta/session/{role}".encode()).decode()})
    keys = json.loads(run("curl", "-fsS", "quorate-0.coordinator.svc:2379/v3/kv/range", "-d", request)).get("kvs")
    return json.loads(base64.b64decode(keys[0]["value"]))["Address"].partition(":")[0] if keys else None


def active():
    [pod] = get("pods", f"--field-selector=status.podIP={holder('rootcoord')}")["items"]
    return pod


def wait_replaced(pod):
    until("the standby has every role", lambda: not {None, pod["status"]["podIP"]} & set(map(holder, COORDINATORS)))


def wait_ready():
    run("kubectl", "wait", "pods", "--all", "--for=condition=Ready", WAIT[1])


@contextmanager
def paused(pods):
    for pod in pods:
        run(*TASKS, "pause", task(pod))
    try:
        yield
    finally:
        for pod in pods:
            run(*TASKS, "resume", task(pod))


@contextmanager
def without_store(pod):
    address = pod["status"]["podIP"]
    rules = [("-s", address, "-p", "tcp", "--dport", "2379"), ("-d", address, "-p", "tcp", "--sport", "2379")]
    for rule in rules:
        run("iptables", "-I", "FORWARD", *rule, "-j", "DROP")
    try:
        yield
    finally:
        for rule in rules:
            run("iptables", "-D", "FORWARD", *rule, "-j", "DROP")


def is_suspended(pod):
    pids = [line.split()[0] for line in run(*TASKS, "ps", task(pod)).splitlines()[1:]]
    return ["T", "milvus"] in map(str.split, run("ps", "-o", "s=", "-o", "comm=", *pids).splitlines())


def main(chart, kafka):
    with step("both charts install"):
        presets = [f"--values=deploy/helm/quorate/values-{name}.yaml" for name in ("milvus", "dev")]
        # On a busy node, CPU time is shared in proportion to the requests.
        presets.append("--set=resources.requests.cpu=200m")
        # Milvus 2.3.5 ignores the login that it gets.
        presets.append("--set=openClientPort=true")
        run("helm", "install", "quorate", "deploy/helm/quorate", "-n", "coordinator", "--create-namespace", *presets, *WAIT)
        login = run("kubectl", "-n", "coordinator", "exec", "quorate-0", "--", "quorate", "secret", "login", "operator")
        username, password = login.strip().split(":")
        ca = run("kubectl", "-n", "coordinator", "exec", "quorate-0", "--", "quorate", "secret", "ca")
        entries = (f"{username=!s}", f"{password=!s}", f"ca.crt={ca}")
        run("kubectl", "create", "secret", "generic", "milvus-quorate", *(f"--from-literal={entry}" for entry in entries))
        values = "--values=deploy/milvus/values.yaml,deploy/milvus/values-proxy.yaml,tests/milvus/values.yaml"
        run("helm", "install", "milvus", chart, values, f"--set=externalKafka.brokerList={kafka}", *WAIT)
        user = User(get("service", "milvus")["spec"]["clusterIP"])

    with step("Milvus' proxy is replaced"), user.writing():
        [old] = get("pods", "-l", "component=proxy")["items"]
        run("kubectl", "rollout", "restart", "deployment/milvus-proxy")
        run("kubectl", "wait", "--for=delete", "pod", old["metadata"]["name"], WAIT[1])

    with step("the active coordinator's pod is deleted"), user.writing():
        old = active()
        run("kubectl", "delete", "pod", old["metadata"]["name"], *WAIT)
        wait_replaced(old)
        wait_ready()

    before = running()
    with step("a new setting restarts the replicas one by one"), user.writing():
        old = set(map(task, replicas()))
        change = ("--reset-then-reuse-values", "--set=settings.lease.orphan_grace=off")
        run("helm", "upgrade", "quorate", "deploy/helm/quorate", "-n", "coordinator", *change, *WAIT)
        assert old.isdisjoint(map(task, replicas()))

    for count, seconds in (2, 4), (3, 15):
        with step(f"{count} replicas pause for {seconds} s, and no container has ended"):
            with user.writing(suspended=seconds > 10), paused(replicas()[:count]):
                time.sleep(seconds)
            assert running() == before, run("kubectl", "get", "pods")

    with step("the active coordinator loses the store, is suspended and replaced, and restarts"):
        old = active()
        name = old["metadata"]["name"]
        with without_store(old), user.writing(suspended=True):
            wait_replaced(old)
            assert is_suspended(old)
        until("the old coordinator restarts", lambda: running()[name] not in (None, before[name]))
        wait_ready()
        user.check()
        assert [pod for pod, since in running().items() if since != before[pod]] == [name]


def save_logs():
    with open(LOGS / "chart.log", "w") as log:
        commands = [["get", "pods,events", "-A", "-o", "wide"]]
        for pod in (each["metadata"] for each in get("pods", "-A")["items"]):
            commands += [["logs", "--prefix", "-n", pod["namespace"], pod["name"], *flag] for flag in (["--previous"], [])]
        for command in commands:
            subprocess.run(["kubectl", *command], stdout=log, stderr=log, check=False)


if __name__ == "__main__":
    [node] = get("nodes")["items"]
    [host] = [each["address"] for each in node["status"]["addresses"] if each["type"] == "InternalIP"]
    with broker(host) as kafka_address:
        try:
            main(sys.argv[1], kafka_address)
        finally:
            save_logs()
