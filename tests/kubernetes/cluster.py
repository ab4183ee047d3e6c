"""Settings, queries and faults of a Quorate cluster that are the same for Helm and kustomize."""

import base64
import json
import time

from namespace import CommandFailed

# The default, which the `dev` settings lower. Clients that dial the pods' names need it during an update.
MIN_READY_S = 30
# Longer than empty replicas wait for a silent pod before they form a cluster.
FORMATION_S = 40


def fails(action, error=CommandFailed):
    """Returns the message of the error that the action must raise."""
    try:
        action()
    except error as failure:
        return str(failure)
    raise AssertionError("an action that must fail succeeded")


def create_secrets(namespace):
    """What the user of kustomize or Argo CD runs once."""
    namespace.kubectl("create", "-f", "-", stdin=namespace.run("deploy/kubernetes/secrets", "quorate"))


def worker_login(namespace):
    """The login in the workers' Secret, as USER:PASSWORD."""
    data = namespace.get("secret", "quorate-worker")["data"]
    return ":".join(base64.b64decode(data[key]).decode() for key in ("username", "password"))


def quorate(namespace, *arguments, pod="quorate-0", check=True):
    return json.loads(namespace.kubectl("exec", pod, "--", "quorate", *arguments, "--output=json", check=check))


def leader(namespace):
    return quorate(namespace, "status")["leader"]["name"]


def cluster_id(namespace):
    return quorate(namespace, "status")["cluster_id"]


def members(namespace, pod="quorate-0"):
    """Returns each member's name and whether it votes, in the order of the names."""
    return sorted((replica["name"], replica["voter"]) for replica in quorate(namespace, "status", pod=pod)["replicas"])


def voters(count):
    return [(f"quorate-{n}", True) for n in range(count)]


def best_survivor(namespace, *survivors):
    """Returns the survivor with the highest term, and then the longest log. Without a leader, `status` exits with 3."""
    replicas = quorate(namespace, "status", pod=survivors[0], check=False)["replicas"]
    status = {replica["name"]: replica["status"] for replica in replicas}
    return max(survivors, key=lambda name: (status[name]["term"], status[name]["last_log_index"]))


def lose_quorum(load, *pods):
    """Deletes a majority of the volumes, and checks that the empty pods form no cluster although they can reach each other."""
    namespace = load.namespace
    replicas = len(namespace.pods)
    namespace.lose_volumes(*pods)
    namespace.wait_running(replicas)
    time.sleep(FORMATION_S)
    load.check_one_cluster()
    assert not any(pod.ready for pod in namespace.pods.values()), "a pod is ready without a quorum"
