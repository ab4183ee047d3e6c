"""All pods come back with each other's IP addresses, while the DNS cache still has the old ones."""

import socket
from ipaddress import ip_address
from pathlib import Path

from release import Release
from workload import Workload

# The CNI plugin `host-local` gives a new pod the first free address after the one in this file.
LAST_ADDRESS = Path("/var/lib/cni/networks/pods/last_reserved_ip.0")


def swapped_addresses(namespace):
    """The cluster serves again without a restart of any pod, and has every write."""
    Release(namespace).install("stopDelaySeconds=0")
    with Workload(namespace):
        old = namespace.pods
        names = sorted(old)
        wanted = {name: old[other].ip for name, other in zip(names, names[1:] + names[:1], strict=True)}
        namespace.wait_for_dns()
        for name in names:
            namespace.take_down(name)
        for name, ip in wanted.items():
            namespace.wait(f"{ip} is free", lambda ip=ip: not LAST_ADDRESS.with_name(ip).exists())
            LAST_ADDRESS.write_text(str(ip_address(ip) - 1))
            namespace.bring_back(name)
            namespace.wait(f"a new {name} has an address", lambda ip=ip: LAST_ADDRESS.with_name(ip).exists())
        namespace.wait("three new pods run", lambda: {name: pod.ip for name, pod in namespace.pods.items()} == wanted)
        stale = sum(resolve(namespace.host(name)) == old[name].ip for name in names)
        took = namespace.wait_ready(3, replaced=old.values())
        assert not any(pod.restarts for pod in namespace.pods.values())
        namespace.notes.append(f"{stale} names led to another replica, and all were ready {took:.0f} s later")


def resolve(host):
    try:
        return socket.gethostbyname(host)
    except socket.gaierror:
        return None
