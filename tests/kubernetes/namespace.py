"""One scenario's Kubernetes namespace: commands, a live view of the replicas' pods, and faults."""

import json
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
from launcher import wait_for

ROOT = Path(__file__).resolve().parents[2]
# Bounds every wait. It is long because it only has to end a scenario that hangs.
TIMEOUT_S = 300
FINALIZER = "quorate.test/dead-node"


class CommandFailed(Exception):
    pass


@dataclass(frozen=True)
class Pod:
    uid: str
    ip: str | None
    container: str | None
    ready: bool
    terminating: bool
    restarts: int

    @classmethod
    def parse(cls, pod):
        status = pod["status"]
        container = (status.get("containerStatuses") or [{}])[0]
        terminating = "deletionTimestamp" in pod["metadata"]
        running = "running" in container.get("state", {})
        return cls(
            uid=pod["metadata"]["uid"],
            ip=status.get("podIP") if running else None,
            container=container["containerID"].removeprefix("containerd://") if running else None,
            ready=container.get("ready", False) and not terminating,
            terminating=terminating,
            restarts=container.get("restartCount", 0),
        )


class Namespace:
    def __init__(self, name, directory):
        self.name = name
        self.directory = directory
        # Replaced as a whole at each change, so that other threads can iterate over it.
        self.pods = {}
        # Observations for the scenario's line in the report.
        self.notes = []
        self._started = time.monotonic()
        self._processes = []
        self.run("kubectl", "create", "namespace", name)
        threading.Thread(target=self._follow_pods, args=(self._watch_pods(),), daemon=True).start()

    @contextmanager
    def another(self, suffix):
        """A second namespace for the same scenario, with its logs in a subdirectory."""
        (self.directory / suffix).mkdir()
        other = Namespace(f"{self.name}-{suffix}", self.directory / suffix)
        try:
            yield other
        except Exception:
            other.save_diagnostics()
            raise
        finally:
            other.close()

    def log(self, text):
        with (self.directory / "log").open("a") as file:
            print(f"{time.strftime('%T')} {time.monotonic() - self._started:6.1f} {text}", file=file)

    def run(self, *command, check=True, stdin=b""):
        """Runs a command at the top of the repository and returns its output."""
        line = " ".join(map(str, command))
        self.log(f"$ {line}")
        done = subprocess.run(command, cwd=ROOT, input=stdin, capture_output=True, timeout=2 * TIMEOUT_S, check=False)
        if done.returncode:
            self.log(f"exit code {done.returncode}: {done.stderr.decode()}")
            if check:
                raise CommandFailed(f"{line}: {done.stdout.decode()}{done.stderr.decode()}")
        return done.stdout

    def start(self, *command, **options):
        """Starts a process that ends with the namespace at the latest."""
        self.log(f"$ {' '.join(map(str, command))} &")
        self._processes.append(subprocess.Popen(command, cwd=ROOT, **options))
        return self._processes[-1]

    def kubectl(self, *arguments, **options):
        return self.run("kubectl", "-n", self.name, *arguments, **options)

    def get(self, *arguments):
        return json.loads(self.kubectl("get", *arguments, "-o", "json"))

    def wait(self, what, condition, interval=0.2):
        """Waits until the condition is true, and returns how many seconds that took."""
        start = time.monotonic()
        wait_for(what, condition, timeout=TIMEOUT_S, pause=interval)
        self.log(what)
        return time.monotonic() - start

    def wait_ready(self, count, replaced=None):
        """Waits until there are exactly `count` pods, all ready, and none of them is among the `replaced` ones."""
        old = {pod.uid for pod in (replaced or [])}

        def ready():
            pods = self.pods.values()
            return len(pods) == count and all(pod.ready and pod.uid not in old for pod in pods)

        return self.wait(f"{count} pods are ready", ready)

    def wait_running(self, count):
        """Waits until that many replicas run, ready or not, and their names resolve."""
        self.wait(f"{count} pods run", lambda: sum(bool(pod.ip) for pod in self.pods.values()) == count)
        self.wait_for_dns()

    def wait_for_pod(self, selector):
        """Waits until a pod that is not a replica runs."""
        query = ["pods", f"--selector={selector}", "--field-selector=status.phase=Running"]
        self.wait(f"a pod with {selector} runs", lambda: self.get(*query)["items"], interval=2)

    def host(self, pod):
        return f"{pod}.quorate-peers.{self.name}.svc"

    def pod_addresses(self):
        """The first three pods by name, which every release provides."""
        return [f"{self.host(f'quorate-{n}')}:2379" for n in range(3)]

    def wait_for_dns(self):
        """Waits until the DNS cache has no outdated address of any pod."""

        def current():
            try:
                return all(socket.gethostbyname(self.host(name)) == pod.ip for name, pod in self.pods.items())
            except socket.gaierror:
                return False

        self.wait("the pods' names resolve", current)

    def create(self, kind, name, spec):
        manifest = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
        self.kubectl("create", "-f", "-", stdin=json.dumps(manifest).encode())

    @contextmanager
    def shell(self, claim, path):
        """Mounts a claim in a temporary pod. Yields a function that runs a shell command there."""
        container = {
            "name": "shell",
            "image": os.environ["QUORATE_IMAGE"],
            "command": ["sleep", "3600"],
            "volumeMounts": [{"name": "claim", "mountPath": path}],
        }
        spec = {
            "containers": [container],
            "volumes": [{"name": "claim", "persistentVolumeClaim": {"claimName": claim}}],
            "securityContext": {"runAsUser": 65532, "fsGroup": 65532},
            "enableServiceLinks": False,
            "terminationGracePeriodSeconds": 1,
        }
        self.create("Pod", "shell", spec)
        self.kubectl("wait", "pod/shell", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s")
        yield lambda command, stdin=b"": self.kubectl("exec", "-i", "shell", "--", "sh", "-c", command, stdin=stdin)
        self.kubectl("delete", "pod", "shell")

    def create_claim(self, name):
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        self.create("PersistentVolumeClaim", name, spec)

    def uids(self):
        return {name: pod.uid for name, pod in self.pods.items()}

    def kill(self, name, signal="SIGKILL"):
        """Sends the replica a signal. If it exits, its container restarts in the same pod."""
        self.run("ctr", "-n", "k8s.io", "tasks", "kill", "--signal", signal, self.pods[name].container)

    def evict(self, name):
        """Evicts a pod as `kubectl drain` does: as soon as the disruption budget allows it."""
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}).encode()
        path = f"/api/v1/namespaces/{self.name}/pods/{name}/eviction"
        # The log is deleted with the pod.
        with (self.directory / f"{name}-evicted.txt").open("ab") as log:
            self.start("kubectl", "-n", self.name, "logs", name, "--follow", "--timestamps", stdout=log, stderr=log)

        def evicted():
            try:
                self.kubectl("create", "--raw", path, "-f", "-", stdin=eviction)
            except CommandFailed as failure:
                if "disruption budget" not in str(failure):
                    raise
                return False
            return True

        self.wait(f"{name} is evicted", evicted, interval=0.5)

    def take_down(self, name):
        """Stops a pod and leaves it in `Terminating`, like one on a dead node, until `bring_back`."""
        self.kubectl("patch", "pod", name, "-p", json.dumps({"metadata": {"finalizers": [FINALIZER]}}))
        self.kubectl("delete", "pod", name, "--wait=false")
        self.wait(f"{name} is down", lambda: self.pods[name].container is None)

    def bring_back(self, name):
        self.kubectl("patch", "pod", name, "--type=merge", "-p", '{"metadata": {"finalizers": null}}')

    def lose_volumes(self, *names):
        """Deletes the pods and their volumes. The StatefulSet replaces both."""
        old = {self.pods[name].uid for name in names}
        self.kubectl("delete", "pvc", *(f"data-{name}" for name in names), "--wait=false")
        self.kubectl("delete", "pod", *names, "--wait=false")
        self.wait("the pods are gone", lambda: not old & {pod.uid for pod in self.pods.values()})

    def save_diagnostics(self):
        outputs = {"objects": ["get", "statefulsets,pods,jobs,pvc,events", "-o", "wide"]}
        for pod in self.get("pods")["items"]:
            name = pod["metadata"]["name"]
            outputs[name] = ["logs", name, "--all-containers", "--timestamps"]
        for name, arguments in outputs.items():
            (self.directory / f"{name}.txt").write_bytes(self.kubectl(*arguments, check=False))

    def close(self):
        for process in self._processes:
            process.kill()
            process.wait()
        self.run("kubectl", "delete", "namespace", self.name, "--wait=false")

    def _watch_pods(self):
        path = f"/api/v1/namespaces/{self.name}/pods?watch=1&labelSelector=statefulset.kubernetes.io/pod-name"
        return self.start("kubectl", "get", "--raw", path, stdout=subprocess.PIPE).stdout

    def _follow_pods(self, lines):
        for line in lines:
            event = json.loads(line)
            name = event["object"]["metadata"]["name"]
            pods = {**self.pods, name: Pod.parse(event["object"])}
            if event["type"] == "DELETED":
                del pods[name]
                self.log(f"{name} is deleted")
            elif (pod := pods[name]) != self.pods.get(name):
                state = "terminating" if pod.terminating else "ready" if pod.ready else "not ready"
                self.log(f"{name} is {state}, at {pod.ip}, after {pod.restarts} restarts")
            self.pods = pods
