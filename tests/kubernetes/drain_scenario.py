"""A drain of all nodes, seen by clients whose DNS cache never gets the new pods' addresses, on a node whose Services lag."""

import os
import socket
import time
from contextlib import contextmanager
from pathlib import Path

from release import Release
from workload import SESSION_TTL_S, Workload

from clients import Access, Etcdctl

PODS = [f"quorate-{n}" for n in range(3)]
# How late kube-proxy learns of an eviction.
SERVICE_LAG_S = 3
# Well below the 20 s for which gRPC waits if an address does not respond.
SHORT_TTL_S = 8
# Each client of the common Service reaches a random pod, so one alone could miss a fault.
COMMON_SERVICE_CLIENTS = 10


def drain(namespace):
    """The pods are evicted in quick succession. Only a client that dials the pods' names without a proxy notices."""
    Release(namespace).install("settings.lease.orphan_grace=1500ms")
    namespace.wait_for_dns()
    service_hosts = [f"{pod}.{namespace.name}.svc" for pod in PODS]
    pod_hosts = [namespace.host(pod) for pod in PODS]
    stale_dns = freeze_dns(namespace, service_hosts + pod_hosts)

    operator = Access.built_in(namespace)

    def etcdctl(hosts):
        return Etcdctl([f"{host}:2379" for host in hosts], operator, stale_dns)

    load = Workload(namespace, etcdctl=etcdctl(service_hosts))
    # The second proxy can find the new pods only through the replicas' hints.
    for name, seeds in {"proxy-to-services": service_hosts, "proxy-to-pods": pod_hosts}.items():
        load.add_proxy(name, start_proxy(namespace, name, seeds, stale_dns))

    with load, load.no_failed_call():
        session_at_pods = load.start_session(etcdctl(pod_hosts))
        endpoints = [service_hosts] + [[f"quorate.{namespace.name}.svc"]] * COMMON_SERVICE_CLIENTS
        short_sessions = [(hosts, load.start_session(etcdctl(hosts), SHORT_TTL_S)) for hosts in endpoints]
        start = time.monotonic()
        for pod in PODS:
            replace_while_services_lag(namespace, pod)
        namespace.notes.append(f"the drain took {time.monotonic() - start:.0f} s")
        # A session that is no longer renewed ends within this time.
        time.sleep(SESSION_TTL_S + 5)
        lost = [hosts for hosts, session in short_sessions if session.poll() is not None]
        assert not lost, f"the clients of these addresses lost their sessions: {lost}"
        # Otherwise the other clients' success would show nothing.
        namespace.wait("the client of the pods' names has lost its session", lambda: session_at_pods.poll() is not None)


def replace_while_services_lag(namespace, name):
    """Evicts a pod. The Services learn late that it is terminating, and again late that its address is gone."""
    old = namespace.pods[name]
    namespace.wait(f"the common Service reaches {name}", lambda: common_service_reaches(namespace, old.ip))

    def new_pod_runs():
        pod = namespace.pods.get(name)
        return pod and pod.uid != old.uid and pod.ip

    with frozen_services(namespace):
        namespace.evict(name)
        time.sleep(SERVICE_LAG_S)
    namespace.wait(f"the common Service has dropped {name}", lambda: not common_service_reaches(namespace, old.ip))
    with frozen_services(namespace):
        namespace.wait(f"a new {name} runs", new_pod_runs)
    namespace.wait_ready(3, replaced=[old])


@contextmanager
def frozen_services(namespace):
    """Suspends kube-proxy, for all namespaces. The node has its own PID namespace, so no other process matches."""
    namespace.run("pkill", "-STOP", "--exact", "kube-proxy")
    try:
        yield
    finally:
        namespace.run("pkill", "-CONT", "--exact", "kube-proxy")


def common_service_reaches(namespace, ip):
    rules = namespace.run("iptables", "-t", "nat", "-S").decode()
    return f"{namespace.name}/quorate:clients -> {ip}:2379" in rules


def freeze_dns(namespace, hosts):
    """Returns a wrapper command under which these names keep their present addresses, however long the drain takes."""
    file = namespace.directory / "hosts"
    file.write_text(Path("/etc/hosts").read_text() + "".join(f"\n{socket.gethostbyname(host)} {host}\n" for host in hosts))
    return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', file]


def start_proxy(namespace, name, seeds, wrapper):
    """Starts `quorate proxy` on the node, and returns its port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [os.environ["QUORATE_BINARY"], "proxy", f"--seeds={','.join(seeds)}", f"--listen=127.0.0.1:{port}"]
    with (namespace.directory / f"{name}.txt").open("wb") as log:
        namespace.start(*wrapper, *command, stderr=log)
    return port
