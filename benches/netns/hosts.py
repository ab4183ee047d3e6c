"""Hosts in network namespaces, joined by a bridge that the benchmark's own namespace is on."""

import contextlib
import ctypes
import fcntl
import heapq
import itertools
import multiprocessing
import os
import random
import select
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import NoReturn

COUNT = 3
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
PR_SET_CHILD_SUBREAPER = 36
# The variable with the path of the network namespace in which the benchmark was started.
MACHINE_NETWORK = "BENCH_MACHINE_NETWORK"


def isolate_benchmark() -> None:
    """Restarts this program in its own network, mount and PID namespaces, so that it leaves nothing behind."""
    if os.getpid() != 1:
        namespaces = ["--net", "--pid", "--mount-proc", "--fork", "--kill-child"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, *sys.argv])
    if benchmark := os.fork():
        reap_until_exit(benchmark)
    os.makedirs("/run/netns", exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run/netns"], check=True)
    ip("link set lo up")


@contextlib.contextmanager
def isolated_network() -> Iterator[None]:
    """Like `isolate_benchmark`, without a PID namespace. Ends the hosts' processes afterwards."""
    if MACHINE_NETWORK not in os.environ:
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)
        environment = os.environ | {MACHINE_NETWORK: f"/proc/{os.getpid()}/ns/net"}
        reap_until_exit(os.posix_spawnp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv], environment))
    # In a new /run, every named namespace is one of this benchmark's hosts.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    os.mkdir("/run/netns")
    ip("link set lo up")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        for name in os.listdir("/run/netns"):
            kill_processes(name)


def reap_until_exit(benchmark: int) -> NoReturn:
    """Reaps orphans, as a real host's PID 1 does. A zombie would count as a member of its process group."""
    while (ended := os.wait())[0] != benchmark:
        pass
    sys.exit(os.waitstatus_to_exitcode(ended[1]))


def pids_in(namespace: str) -> list[int]:
    return [int(pid) for pid in subprocess.check_output(["ip", "netns", "pids", namespace]).split()]


def executes(pid: int, executable: str) -> bool:
    """A listed process can exit at any time. The kernel then reports ENOENT, ESRCH or EACCES, depending on how far it is."""
    try:
        return os.path.samefile(f"/proc/{pid}/exe", executable)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return False


def kill_processes(namespace: str) -> None:
    while pids := pids_in(namespace):
        for number, pid in itertools.product((signal.SIGSTOP, signal.SIGKILL), pids):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


class Hosts:
    """With `delay_ms`, each packet between two hosts takes that long, plus or minus half of it."""

    subnets = itertools.count(1)

    def __init__(self, delay_ms: float = 0, count: int = COUNT) -> None:
        self.subnet = subnet = next(self.subnets)
        self.bridge = f"br{subnet}"
        self.names = [f"h{subnet}-{host}" for host in range(count)]
        self.addresses = [f"10.77.{subnet}.{host + 1}" for host in range(count)]
        self.virtual_ip = f"10.77.{subnet}.100"
        self.virtual_ip_interface = "eth0"
        self.attached: list[str] = []
        ip(f"link add {self.bridge} up type bridge")
        ip(f"address add 10.77.{subnet}.254/24 dev {self.bridge}")
        for name, address in zip(self.names, self.addresses, strict=True):
            self.attach(name, address)
        if delay_ms:
            self.delay_packets(lambda _source, _target: delay_ms * random.uniform(0.5, 1.5))

    def delay_packets(self, delay_ms: Callable[[int, int], float]) -> None:
        """`delay_ms` gets the sending and the receiving host of each packet."""
        tunnels = [self.tunnel(host) for host in range(len(self.names))]
        multiprocessing.get_context("fork").Process(target=relay, args=(tunnels, delay_ms), daemon=True).start()

    def attach(self, name: str, address: str) -> None:
        ip(f"netns add {name}")
        ip(f"link add {name} up master {self.bridge} type veth peer name eth0 netns {name}")
        ip(f"-n {name} address add {address}/24 dev eth0")
        ip(f"-n {name} link set eth0 up")
        ip(f"-n {name} link set lo up")
        self.attached.append(name)

    def add_client_host(self) -> tuple[str, str]:
        """Adds a host whose packets cross the bridge, as those of the members do. Returns its name and address."""
        name, address = f"h{self.subnet}-client", f"10.77.{self.subnet}.200"
        self.attach(name, address)
        return name, address

    def remove(self) -> None:
        for name in self.attached:
            ip(f"netns delete {name}")
        ip(f"link delete {self.bridge}")

    def separate_client_network(self) -> None:
        """Moves the virtual IP to a second link, which can fail while the replicas stay reachable."""
        self.virtual_ip, self.virtual_ip_interface = f"10.78.{self.subnet}.100", "eth1"
        ip(f"link add {self.bridge}c address 02:00:00:00:00:{self.subnet:02x} up type bridge")
        ip(f"address add 10.78.{self.subnet}.254/24 dev {self.bridge}c")
        for name in self.names:
            ip(f"link add {name}c up master {self.bridge}c type veth peer name eth1 netns {name}")
            ip(f"-n {name} link set eth1 up")

    def set_client_carrier(self, host: int, *, is_up: bool) -> None:
        ip(f"link set {self.names[host]}c {'up' if is_up else 'down'}")

    def command(self, host: int) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self.names[host]}"]

    def cut_off(self, host: int) -> None:
        ip(f"link set {self.names[host]} nomaster")

    def reconnect(self, host: int) -> None:
        ip(f"link set {self.names[host]} master {self.bridge}")

    def pids(self, host: int) -> list[int]:
        return pids_in(self.names[host])

    def power_off(self, host: int) -> None:
        """Ends the host's processes without a packet leaving it. `reconnect` brings it back, with its own address alone."""
        self.cut_off(host)
        kill_processes(self.names[host])
        ip(f"-n {self.names[host]} address flush dev {self.virtual_ip_interface} to {self.virtual_ip}")

    def tunnel(self, host: int) -> int:
        """Routes the host's packets for the other hosts to the returned descriptor. Not every kernel has netem."""
        name, descriptor = self.names[host], os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH", b"delay", IFF_TUN | IFF_NO_PI))
        ip(f"link set delay netns {name}")
        ip(f"-n {name} link set delay up")
        for other in set(self.addresses) - {self.addresses[host]}:
            ip(f"-n {name} route add {other} dev delay src {self.addresses[host]}")
        return descriptor


def relay(tunnels: list[int], delay_ms: Callable[[int, int], float]) -> None:
    """Delivers IPv4 packets after the delay, in order for each pair of hosts."""
    # The relay stands for the network, which does not compete for the hosts' CPUs.
    os.nice(-20)
    pending: list[tuple[float, int, int, bytes]] = []
    last_due: dict[tuple[int, int], float] = {}
    sequence = itertools.count()
    while True:
        timeout = max(0, pending[0][0] - time.monotonic()) if pending else None
        for source in select.select(tunnels, [], [], timeout)[0]:
            packet = os.read(source, 2048)
            if packet[0] >> 4 == 4 and 1 <= packet[19] <= len(tunnels):
                target = tunnels[packet[19] - 1]
                delay = delay_ms(tunnels.index(source), packet[19] - 1) / 1000
                due = max(time.monotonic() + delay, last_due.get((source, target), 0))
                last_due[source, target] = due
                heapq.heappush(pending, (due, next(sequence), target, packet))
        while pending and pending[0][0] <= time.monotonic():
            _, _, target, packet = heapq.heappop(pending)
            os.write(target, packet)
