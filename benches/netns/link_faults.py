"""Faults that leave a host's network partly working. Packets are dropped at the bridge, so a sender gets no local error."""

import json
import subprocess

from hosts import Hosts, ip

FAULTS = ("mtu", "clients-cut", "slow-uplink", "loss", "none", "loss-everywhere")


def run(command: str) -> str:
    return subprocess.check_output(command.split(), text=True)


class LinkFault:
    """Create it before the hosts open connections. `client` is the name and the address of the clients' host."""

    def __init__(self, fault: str, hosts: Hosts, client: tuple[str, str]) -> None:
        self.fault, self.hosts = fault, hosts
        client_name, self.client_address = client
        self.table = f"bridge {hosts.bridge}"
        # Otherwise a veth passes up to 64 kB as one packet, which the rules would measure and drop as one.
        for name in (*hosts.names, client_name):
            ip(f"-n {name} link set eth0 gso_max_segs 1")

    def inject(self, leader: int) -> None:
        if self.fault == "slow-uplink":
            run(f"tc -n {self.hosts.names[leader]} qdisc add dev eth0 root tbf rate 500kbit burst 4k latency 50ms")
        elif self.fault != "none":
            rule = f"{self.dropped_packets(self.hosts.addresses[leader])} counter name dropped drop"
            run(f"nft table {self.table} {{ counter dropped {{ }}; chain links {{ type filter hook forward priority 0; {rule}; }}; }}")

    def dropped_packets(self, leader: str) -> str:
        peers = [address for address in self.hosts.addresses if address != leader]
        everyone = [*self.hosts.addresses, self.client_address]
        return {
            "mtu": f"{between([leader], peers)} ip length > 1400",
            "clients-cut": between([leader], [self.client_address]),
            "loss": f"{between([leader], everyone)} numgen random mod 100 < 30",
            "loss-everywhere": f"{between(everyone, everyone)} numgen random mod 100 < 10",
        }[self.fault]

    def check_effect(self, leader: int) -> None:
        """A fault that hit no packet would look like a perfect recovery."""
        if self.fault == "none":
            return
        if self.fault == "slow-uplink":
            hits = json.loads(run(f"tc -n {self.hosts.names[leader]} -json -stats qdisc show dev eth0"))[0]["overlimits"]
        else:
            hits = json.loads(run(f"nft --json list counter {self.table} dropped"))["nftables"][-1]["counter"]["packets"]
        if not hits:
            raise RuntimeError(f"the fault {self.fault} hit no packet")


def between(these: list[str], those: list[str]) -> str:
    """An nftables match for both directions."""
    links = {f"{source} . {target}" for one in these for other in those for source, target in ((one, other), (other, one))}
    return f"ip saddr . ip daddr {{ {', '.join(sorted(links))} }}"
