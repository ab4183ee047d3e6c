"""Large fleets keep their sessions through faults. `tests/full fleets` runs this."""

import contextlib
import os
import signal
import time

import launcher
import pytest
from balancer import Balancer, isolated_network
from cpu import cores_used, throttle
from fleet import Fleet
from replicas import Cluster

pytestmark = pytest.mark.slow
SCALE = float(os.environ.get("QUORATE_FLEET_SCALE", "1"))
DEFAULT_TTL = 10


@pytest.fixture
def start_fleet(request, built, tmp_path, program):
    def start(size, path, ttl, standbys=0, mode="default"):
        print(f"\n{request.node.name}, with logs in {tmp_path}")
        # At least three processes with two workers each.
        size, command, variables = max(6, round(size * SCALE)), program, {}
        cluster = stack.enter_context(Cluster(built("quorate"), tmp_path))
        cluster.wait_until_whole()
        if path != "direct":
            namespace = stack.enter_context(isolated_network())
            balancer = Balancer(cluster, "haproxy-tcp.cfg", terminates_tls=path == "haproxy-tls", connections=8000, namespace=namespace)
            command, variables = ["ip", "netns", "exec", namespace, *program], stack.enter_context(balancer).variables
        fleet = stack.enter_context(Fleet(cluster, command, standbys))
        fleet.populate(size, mode, ttl=ttl, **variables)
        return fleet

    with contextlib.ExitStack() as stack:
        yield start


def stay_idle(fleet):
    """Returns the share of a core that the leader uses."""
    leader = fleet.cluster.leader()
    with fleet.surviving("no fault"):
        # A whole number of keepalive periods, with either TTL.
        cores = cores_used(fleet.cluster.processes | fleet.workers, seconds=5)
    followers = sum(cores[name] for name in fleet.cluster.members if name != leader)
    workers = sum(cores[label] for label in fleet.workers)
    print(f"  idle share of a core: leader {cores[leader]:.1%}, both followers {followers:.1%}, all workers {workers:.1%}")
    return cores[leader]


def start_replica(cluster, name):
    cluster.start(name)
    launcher.wait_for("the replica", lambda: cluster.fetch(name, "/readyz"), OSError)


def wait_for_health_check():
    """HAProxy takes up to 500 ms to use a restarted replica again."""
    time.sleep(1)


def kill_leader(fleet):
    wait_for_health_check()
    leader = fleet.cluster.leader()
    with fleet.surviving("leader kill"):
        fleet.cluster.kill(leader)
    start_replica(fleet.cluster, leader)


def restart_replicas(fleet):
    leader = fleet.cluster.leader()
    with fleet.surviving("rolling restart"):
        # With the leader first, the leader changes at least twice.
        for name in sorted(fleet.cluster.members, key=lambda name: name != leader):
            wait_for_health_check()
            fleet.cluster.stop(name, by=signal.SIGTERM)
            start_replica(fleet.cluster, name)


def starve_replicas(fleet, cores):
    with fleet.surviving(f"{cores:.1%} of a core for each replica", is_outage=True):
        throttle([fleet.cluster.processes[name] for name in fleet.cluster.members], cores, seconds=25)


def stall_workers(fleet, ttl, gap):
    """The processes continue one by one, from the last third of the TTL on."""
    with fleet.surviving("stall of all workers"):
        began = time.monotonic()
        for process in fleet.workers.values():
            process.send_signal(signal.SIGSTOP)
        for number, process in enumerate(fleet.workers.values()):
            time.sleep(max(0, began + 0.7 * ttl + number * gap - time.monotonic()))
            process.send_signal(signal.SIGCONT)


def kill_a_third(fleet):
    with fleet.surviving("loss of a third"):
        seconds = fleet.kill_processes(list(fleet.workers)[::3])
        print(f"its items ran again in {seconds:.1f} s, ", end="", flush=True)
    assert seconds <= 2 * DEFAULT_TTL


@pytest.mark.parametrize(
    ("program", "size", "path", "standbys"),
    [
        pytest.param("go", 1000, "direct", 0, id="go-plain"),
        pytest.param("go", 1000, "direct", 1, id="go-standbys"),
        pytest.param("go", 1000, "haproxy-tls", 0, id="go-haproxy-tls"),
        pytest.param("rust", 1000, "direct", 0, id="rust-plain"),
        pytest.param("rust", 1000, "direct", 1, id="rust-standbys"),
        pytest.param("python", 100, "direct", 0, id="python-plain"),
        pytest.param("python", 100, "direct", 1, id="python-standbys"),
    ],
    indirect=["program"],
)
def test_a_large_fleet_outlasts_every_fault(start_fleet, size, path, standbys):
    fleet = start_fleet(size, path, DEFAULT_TTL, standbys)
    idle_cores = stay_idle(fleet)
    kill_leader(fleet)
    restart_replicas(fleet)
    starve_replicas(fleet, idle_cores / 4)
    kill_a_third(fleet)


@pytest.mark.parametrize("program", ["go"], indirect=True)
def test_a_stalled_fleet_outlasts_its_ttl_under_its_first_leader(start_fleet):
    fleet = start_fleet(1000, "direct", ttl=3, mode="overlap")
    # The gap is about a sixth of the reconnect period. The last process continues after almost two TTLs.
    stall_workers(fleet, ttl=3, gap=0.12 * SCALE)


@pytest.mark.parametrize("path", ["direct", "haproxy"])
@pytest.mark.parametrize(("program", "size"), [("go", 300), ("rust", 300), ("python", 100)], indirect=["program"], ids=["go", "rust", "python"])
def test_a_short_ttl_outlasts_changes_of_leader(start_fleet, size, path):
    fleet = start_fleet(size, path, ttl=2, mode="overlap")
    stay_idle(fleet)
    for _ in range(2):
        kill_leader(fleet)
        restart_replicas(fleet)
