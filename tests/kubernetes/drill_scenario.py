"""A restore drill: the volumes are copied into other namespaces while the original cluster serves checked writes."""

import json
import socket

from cluster import cluster_id, fails, members, voters
from release import BACKUPS, Release
from workload import PREFIX, Workload

from clients import Access, CallFailed, GrpcClient

VOLUME = "/var/lib/quorate"


def drill(namespace):
    """Copies take no part in the original cluster, and one step makes them a cluster of their own."""
    Release(namespace).install()
    with Workload(namespace) as load, namespace.another("copy") as copy:
        load.check()
        copied = {write.key for write in load.writes if write.revision}
        copy_volumes(namespace, copy)
        copy_objects(namespace, copy, "secret", "quorate-secret", "quorate-worker")
        fails(lambda: Release(copy).install(*BACKUPS, flags=["--timeout=30s", "--take-ownership", "--force-conflicts"]))
        copy.wait_running(3)
        check_inert(copy)
        with load.no_failed_call():
            for name in sorted(namespace.pods):
                old = namespace.pods[name]
                namespace.kubectl("delete", "pod", name)
                namespace.wait_ready(3, replaced=[old])
                namespace.wait_for_dns()
                # On the peer port, a copy asks who is at its address in the membership.
                check_apart(namespace, copy, except_port=2380)
            check_inert(copy)
            load.check()

            late = [write.key for write in load.writes if write.revision][-1]
            Release(copy).adopt_copy(*BACKUPS)
            check_adopted(copy, [namespace], copied, late)

            # These volumes have the markers of that recovery, and the ConfigMaps its record. The id is the same.
            with namespace.another("second") as second:
                copy_volumes(copy, second)
                copy_objects(copy, second, "configmap", "quorate", "quorate-rebuilds")
                Release(second).adopt_copy()
                check_adopted(second, [namespace, copy], copied, late)
        assert not load.read("quorate-0", "only-in/"), "a write to a copy reached the original"
        assert members(namespace) == voters(3)


def copy_volumes(source, target):
    """Each replica is frozen while its volume is read, as for a snapshot of the volume. The reserve is large and holds no data."""
    for name in sorted(source.pods):
        source.kill(name, "SIGSTOP")
        archive = source.kubectl("exec", name, "--", "sh", "-c", f"cd {VOLUME} && find * ! -path '*/RESERVE*' | xargs tar -c --no-recursion")
        source.kill(name, "SIGCONT")
        target.create_claim(f"data-{name}")
        with target.shell(f"data-{name}", VOLUME) as shell:
            shell(f"tar -x -C {VOLUME}", archive)


def copy_objects(source, target, kind, *names):
    for name in names:
        copy = source.get(kind, name)
        copy["metadata"] = {key: copy["metadata"][key] for key in ("name", "labels", "annotations")}
        target.kubectl("create", "-f", "-", stdin=json.dumps(copy).encode())


def client(namespace, name):
    return GrpcClient(namespace.pods[name].ip, namespace.host(name), Access.built_in(namespace))


def check_inert(copy):
    """The pods run, serve nothing, and say why. A backup does not follow their addresses to the original."""
    for name, pod in copy.pods.items():
        assert pod.ip and not pod.ready and not pod.restarts, f"{name} of the copy: {pod}"
        with socket.create_connection((pod.ip, 9091)) as http:
            http.sendall(b"GET /readyz HTTP/1.0\r\n\r\n")
            assert b"not at its address in the membership" in http.makefile("rb").read()
    fails(lambda: client(copy, "quorate-0").put("only-in/inert"), CallFailed)
    fails(lambda: copy.kubectl("exec", "quorate-0", "--", "quorate", "snapshot", "save", "-", "--deadline-ms=5s"))


def check_adopted(copy, others, copied, late):
    assert members(copy) == voters(3)
    client(copy, "quorate-0").put(f"only-in/{copy.name}")
    for name in copy.pods:
        keys = client(copy, name).read(PREFIX)[1].keys()
        assert copied <= keys, f"{name} of the copy lacks {len(copied - keys)} writes"
        assert late not in keys, "a later write to the original reached the copy"
    for other in others:
        assert cluster_id(copy) != cluster_id(other)
        check_apart(other, copy)


def check_apart(one, other, except_port=None):
    """No pod has a socket to the other namespace. The side that closed one lists it for another minute."""
    for own, foreign in ((one, other), (other, one)):
        # As the kernel prints them, also at the end of an IPv6 address.
        addresses = {socket.inet_aton(pod.ip)[::-1].hex().upper(): name for name, pod in foreign.pods.items()}
        for name in own.pods:
            lines = own.kubectl("exec", name, "--", "sh", "-c", "cat /proc/net/tcp*").decode().splitlines()
            sockets = "".join(line for line in lines if not except_port or f":{except_port:04X} " not in line)
            met = [peer for address, peer in addresses.items() if f"{address}:" in sockets]
            assert not met, f"{name} of {own.name} is in contact with {met} of {foreign.name}"
