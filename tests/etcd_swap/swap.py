"""Runs the migration guide's swap and way back under Go clients. Usage, as root: swap.py QUORATE CLIENTS ETCDCTL ETCD... [--measure KEYS]"""

import argparse
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import contextmanager

from hosts import (
    ADDRESSES,
    CHECKS,
    STEPS,
    UNDO,
    WAY_BACK,
    Hosts,
    isolate,
    until,
)

FIRST = ADDRESSES["a"]
START_QUORATE = STEPS[-1].partition("await_health")[0]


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
    hosts.etcdctl("endpoint", "health")
    assert all("replica started" in hosts.log(address) for address in ADDRESSES.values())
    print("  ", check("renewal"), flush=True)


def reinstall_etcd(hosts: Hosts) -> None:
    """Does what a package update does while Quorate is stopped, and waits until etcd has failed on every host."""
    hosts.run("on_all 'systemctl stop quorate'")
    logged = {address: len(hosts.log(address)) for address in ADDRESSES.values()}
    for address in logged:
        program = hosts.directory / address / "bin/etcd"
        program.unlink(missing_ok=True)
        shutil.copy(hosts.programs["etcd"], program)
    hosts.run('on_all "$START"')
    for address, start in logged.items():
        until("etcd exits", lambda address=address, start=start: re.search("member.*not a directory", hosts.log(address)[start:]))
    assert hosts.etcdctl("endpoint", "health", check=False).returncode != 0


def move_back(hosts: Hosts, check: Callable[..., str]) -> None:
    assert "nothing is restored" in hosts.refusal(WAY_BACK[-1])
    check("hold")
    hosts.run(*WAY_BACK)
    hosts.run(WAY_BACK[-1], "on_all 'pgrep -x etcd; test -d $ETCD_DATA_DIR/member/wal; test -z \"$(pgrep -x quorate)\"'")
    # Fails unless exactly one member leads.
    hosts.leader()
    print("   back:", check("renewal"), flush=True)


def during_an_election(hosts):
    with clients(hosts) as check:
        swap(hosts, check, f"on {hosts.leader()} 'pkill -STOP -x etcd'; sleep 1")
        for block in (UNDO, CHECKS, STEPS[0]):
            hosts.refusal(block)
        check()
        reinstall_etcd(hosts)
        assert "may have accepted writes" in hosts.refusal(UNDO)
        hosts.run("on_all 'systemctl stop etcd'", STEPS[-1])
        check()
        move_back(hosts, check)


def with_passwords(hosts):
    hosts.enable_passwords()
    with clients(hosts) as check:
        flags, hosts.flags = hosts.flags, hosts.flags[:-1]
        assert "user name is empty" in hosts.refusal(CHECKS)
        hosts.flags = flags
        swap(hosts, check)
        check("hold")
    # The clients are gone, because etcd 3.5 can cancel their watches after a new login.
    written = hosts.etcdctl("get", "--prefix", "writes/").stdout
    hosts.run(*WAY_BACK)
    hosts.leader()
    assert hosts.etcdctl("get", "--prefix", "writes/").stdout == written


def with_certificates_and_a_purge(hosts: Hosts) -> None:
    hosts.enable_certificate_login()
    with clients(hosts) as check:
        key = hosts.directory / "key"
        shutil.chown(key, 2379)
        key.chmod(0o600)
        assert str(key) in hosts.refusal(CHECKS)
        key.chmod(0o644)
        swap(hosts, check)
        # A purge of etcd's package deletes its directory.
        hosts.run("on_all 'systemctl stop quorate; rm -r $ETCD_DATA_DIR; systemctl start quorate'")
        check()
        move_back(hosts, check)


def undone_after_each_step(hosts):
    with clients(hosts, "--fill=2000") as check:
        settings = hosts.directory / FIRST / "default/etcd"
        original = settings.read_text()
        for changed, problem in [
            (original + "ETCD_QUOTA_BACKEND_BYTES=2000000", "need a quota"),
            (original + "ETCD_CERT_FILE=/missing", "cert"),
            (original + "ETCD_CONFIG_FILE=/etc/etcd.yml", "move these settings"),
            (original.replace("ETCD_NAME=a\n", ""), "etcd_name=a"),
        ]:
            settings.write_text(changed)
            assert problem in hosts.refusal(CHECKS).lower()
        settings.write_text(original)
        assert "every member" in hosts.refusal("unset HOSTS[2]", CHECKS)
        stray = hosts.directory / FIRST / "lib/quorate/data"
        stray.parent.mkdir(exist_ok=True)
        stray.touch()
        assert "quorate/data away" in hosts.refusal(CHECKS)
        stray.unlink()
        hosts.run(CHECKS)
        for last in range(1, len(STEPS)):
            hosts.run(*STEPS[:last], UNDO)
            hosts.wait_until_healthy()
            check()
        # One replica alone elects no leader, and so has not written.
        hosts.run(*STEPS[:-1], f"HOSTS=({FIRST})", START_QUORATE)
        until("the replica runs", lambda: "replica started" in hosts.log(FIRST))
        hosts.run(UNDO)
        check()
        swap(hosts, check)


def host_by_host(hosts):
    only_first = f"HOSTS=({FIRST})"
    with clients(hosts) as check:
        hosts.run(CHECKS)
        hosts.run(f"{given.etcdctl} --endpoints {hosts.endpoints[0]} {' '.join(hosts.flags)} snapshot save etcd.db")
        hosts.run(only_first, STEPS[0], STEPS[2], START_QUORATE)
        until("the replica refuses", lambda: "etcd runs at the peer address" in hosts.log(FIRST))
        check()
        hosts.run('HOSTS=("${HOSTS[@]:1}")', STEPS[0])
        logged = len(hosts.log(FIRST))
        until("it refuses without etcd too", lambda: hosts.log(FIRST)[logged:].count("etcd still ran") > 1)
        hosts.run(UNDO)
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
parser.add_argument("--oldest", metavar="DIR", help="also swap and move back with the etcd and etcdctl in this directory")
given = parser.parse_args()
isolate()
scenarios = [
    (during_an_election, False),
    (with_passwords, True),
    (with_certificates_and_a_purge, True),
    (undone_after_each_step, False),
    (host_by_host, True),
]
runs = [(etcd, given.etcdctl, *scenario) for etcd in given.etcd for scenario in ([(measured, False)] if given.measure else scenarios)]
if given.oldest:
    runs.append((f"{given.oldest}/etcd", f"{given.oldest}/etcdctl", during_an_election, False))
for etcd, etcdctl, scenario, has_tls in runs:
    print(etcd, scenario.__name__, flush=True)
    with Hosts(given.quorate, etcd, etcdctl, has_tls) as started:
        scenario(started)
