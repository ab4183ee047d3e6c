"""Runs the migration guide's swap under Go clients. Usage, as root: swap.py QUORATE CLIENTS ETCDCTL ETCD... [--measure KEYS]"""

import argparse
import subprocess
import time
from contextlib import contextmanager

from hosts import ADDRESSES, CHECKS, STEPS, UNDO, Hosts, isolate, until

FIRST = ADDRESSES["a"]


@contextmanager
def clients(hosts, *flags):
    """Yields a function that waits until all clients work, and checks that they have lost nothing."""
    command = [given.clients, *hosts.client_flags(), *flags]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def check(also=""):
        print(also, file=process.stdin, flush=True)
        report = process.stdout.readline().strip()
        assert report, "the clients have failed"
        return report

    try:
        check()
        yield check
    finally:
        process.kill()


def swap(hosts, check, before=""):
    hosts.run(CHECKS, before, *STEPS)
    hosts.wait_until_healthy()
    assert all("replica started" in hosts.log(address) for address in ADDRESSES.values())
    print("  ", check("renewal"), flush=True)


def during_an_election(hosts):
    with clients(hosts) as check:
        swap(hosts, check, f"on {hosts.leader()} 'pkill -STOP -x etcd'; sleep 1")
        for block in (UNDO, CHECKS, STEPS[0]):
            hosts.refusal(block)
        check()


def with_passwords(hosts):
    hosts.enable_passwords()
    with clients(hosts) as check:
        swap(hosts, check)


def undone_after_each_step(hosts):
    with clients(hosts, "--fill=2000") as check:
        settings = hosts.directory / FIRST / "default/etcd"
        original = settings.read_text()
        for setting, problem in [("ETCD_QUOTA_BACKEND_BYTES=2000000", "need a quota"), ("ETCD_CERT_FILE=/missing", "cert")]:
            settings.write_text(original + setting)
            assert problem in hosts.refusal(CHECKS).lower()
        settings.write_text(original)
        for last in range(1, len(STEPS)):
            hosts.run(*STEPS[:last], UNDO)
            hosts.wait_until_healthy()
            check()
        swap(hosts, check)


def host_by_host(hosts):
    only_first = f"HOSTS=({FIRST})"
    with clients(hosts) as check:
        hosts.run(f"{given.etcdctl} --endpoints {hosts.endpoints[0]} {' '.join(hosts.flags)} snapshot save etcd.db")
        hosts.run(only_first, STEPS[0], STEPS[2], STEPS[3].splitlines()[0])
        until("the replica refuses", lambda: "etcd runs at the peer address" in hosts.log(FIRST))
        check()
        hosts.run('HOSTS=("${HOSTS[@]:1}")', STEPS[0])
        logged = len(hosts.log(FIRST))
        until("it refuses without etcd too", lambda: hosts.log(FIRST)[logged:].count("etcd still ran") > 1)
        hosts.run(f"on {FIRST} 'rm etcd'", UNDO)
        hosts.wait_until_healthy()
        check()
        swap(hosts, check)


def measured(hosts):
    with clients(hosts, f"--fill={given.measure}") as check:
        hosts.run(CHECKS)
        check()
        for number, step in enumerate(STEPS, 2):
            began = time.monotonic()
            hosts.run(step)
            print(f"   step {number}: {time.monotonic() - began:.1f} s")
        print("  ", check(), flush=True)


parser = argparse.ArgumentParser(description=__doc__)
for program in ("quorate", "clients", "etcdctl"):
    parser.add_argument(program)
parser.add_argument("etcd", nargs="+")
parser.add_argument("--measure", type=int, metavar="KEYS", help="only time a swap with so many keys")
given = parser.parse_args()
isolate()
scenarios = [(during_an_election, False), (with_passwords, True), (undone_after_each_step, False), (host_by_host, True)]
for etcd in given.etcd:
    for scenario, has_tls in [(measured, False)] if given.measure else scenarios:
        print(etcd, scenario.__name__, flush=True)
        with Hosts(given.quorate, etcd, given.etcdctl, has_tls) as started:
            scenario(started)
