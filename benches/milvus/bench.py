"""How long Milvus is out when something under it, or in it, dies: over Quorate and over etcd, in one run. See README.md.

Promises: everything runs in a network and process namespace that is made for it and ends with it, because Milvus listens on
all addresses and its ports cannot all be set; a round begins when every kind of call has been well for three seconds. Ends
with 1 when a process of Milvus ended by itself or a kind of call never came back, with 2 when the bench itself failed.
"""

import argparse
import logging
import os
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import clones
import faults
import pauses
from reload import last_reload

INSIDE = "QUORATE_MILVUS_BENCH_INSIDE"
FAULTS = {
    **faults.MEMBER_FAULTS,
    **faults.COORDINATOR_FAULTS,
    **pauses.FAULTS,
    "control": "nothing happens for --window",
    "leader": "SIGKILL to the store's leader",
    "rolling": "SIGTERM to each member of the store, the next when the one before has been back for --pause",
}
# A calm time before a fault, and how long a kind of call must have been well for its outage to be over.
CALM_SECONDS = 3.0
# How long an outage may last: etcd's lease of 60 s, Milvus' way back, and as much again.
OUTAGE_SECONDS = 150


def arguments():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0], formatter_class=argparse.RawTextHelpFormatter)
    say = parser.add_argument
    say("--milvus", required=True, type=os.path.abspath, help="directory with bin/milvus, lib/ and glog.conf, see install.py")
    say("--etcd", required=True, type=os.path.abspath, help="directory with etcd and etcdctl, of release 3.5 or later")
    say("--quorate", type=os.path.abspath, help="the binary quorate")
    say("--store", default="quorate", help="with commas: quorate, proxy (Quorate with quorate proxy), etcd [quorate]")
    say("--replicas", type=int, default=3, help="members of the store [3]")
    say("--setting", action="append", default=[], metavar="KEY=VALUE", help="a setting of quorate serve, as in its file")
    say("--ttl", type=int, default=30, help="time to live of Milvus' sessions, seconds [30, Milvus' default]")
    say("--collections", type=int, default=0, help="empty collections of eight fields, which a new coordinator reloads [0]")
    say("--fence-ttl", default="3s", help="of the root coordinators' proxies [3s]")
    say("--fault", default="control,kill", help="\n".join(f"{name}: {what}" for name, what in FAULTS.items()))
    say("--rounds", type=int, default=3, help="of each fault [3]")
    say("--etcd-rounds", type=int, help="of each fault over etcd, where one may take a minute [as --rounds]")
    say("--window", type=float, default=20.0, help="seconds of a round after its fault, at least [20]")
    say("--pause", type=float, default=3.0, help="seconds between two members of a rolling restart [3]")
    say("--standalone", action="store_true", help="only the smoke test, with a standalone Milvus on one member")
    say("--dir", help="a new directory for data and logs, on the disk to be measured [in the system's temporary one]")
    say("--json", help="a file to which a line for each round and each summary is appended")
    say("--commit", default="unknown", help="of the binary quorate, for the record")
    say("--label", default="", help="for the record")
    given = parser.parse_args()
    given.store = given.store.split(",")
    given.fault = given.fault.split(",")
    if unknown := (set(given.fault) - set(FAULTS)) | (set(given.store) - {"quorate", "proxy", "etcd"}):
        parser.error(f"there is no {', '.join(unknown)}")
    if set(given.store) != {"etcd"} and not given.quorate:
        parser.error("--store quorate and --store proxy need --quorate")
    return given


def enter():
    """The same command again, in namespaces of its own, of which it is the first process."""
    command = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", sys.executable, "-B", *sys.argv]
    os.execvpe(command[0], command, {**os.environ, INSIDE: "1"})


def store_of(name, given, directory, size):
    from store import Etcd, Quorate

    directory.mkdir(parents=True)
    if name == "etcd":
        return Etcd(given.etcd, directory, size)
    settings = dict(setting.split("=", 1) for setting in given.setting)
    settings = {f"QUORATE_{key.upper().replace('.', '_')}": value for key, value in settings.items()}
    return Quorate(given.quorate, settings, given.etcd, directory, size)


def started(name, given, directory):
    """The store and Milvus on it, smoke test passed."""
    import probes
    from milvus import Milvus

    store = store_of(name, given, directory / "store", 1 if given.standalone else given.replicas)
    store.start()
    (directory / "milvus").mkdir()
    milvus = Milvus(given.milvus, directory / "milvus", store, given.ttl, given.standalone)
    if name == "proxy":
        milvus.use_proxies(given.quorate, given.fence_ttl)
    began = time.monotonic()
    milvus.start()
    healthy = time.monotonic()
    probes.smoke(probes.connect("smoke"), "smoke")
    print(f"{name}: healthy in {healthy - began:.1f} s, smoke test passed in {time.monotonic() - healthy:.1f} s", flush=True)
    if given.collections:
        began = time.monotonic()
        clones.multiply(store.clients()[0], probes.create_empty_collection("smoke", clones.name(0)), given.collections)
        print(f"{name}: {given.collections} collections created in {time.monotonic() - began:.1f} s", flush=True)
    return store, milvus


def apply(fault, store, milvus, given, round_end):
    if fault in faults.COORDINATOR_FAULTS:
        return faults.takeover(fault, store, milvus, round_end)
    if fault in pauses.FAULTS:
        return pauses.apply(fault, store, milvus)
    return {
        "control": lambda: None,
        "leader": store.kill_leader,
        "rolling": lambda: store.restart_all(given.pause),
    }[fault]()


def one_round(fault, name, store, milvus, given):
    """Gaps by kind, Milvus' processes that ended by themselves, the kinds that did not recover, failures by kind."""
    import probes
    from process import until

    with ThreadPoolExecutor() as pool:
        created = pool.submit(probes.collection, "smoke", name)
        member_fault = faults.MemberFault(fault, store, milvus) if fault in faults.MEMBER_FAULTS else None
        created.result()
    running, round_end = probes.Probes(name, ddl=fault != pauses.WITHOUT_DDL), ExitStack()
    try:
        until("every kind of call is well", lambda: running.quiet(CALM_SECONDS))
        start = time.monotonic()
        observed = member_fault.apply() if member_fault else apply(fault, store, milvus, given, round_end)
        deadline = time.monotonic() + OUTAGE_SECONDS
        time.sleep(max(0.0, start + given.window - time.monotonic()))
        while (unrecovered := running.unrecovered(CALM_SECONDS)) and not milvus.fell() and time.monotonic() < deadline:
            time.sleep(0.05)
        gaps = running.gaps(start, time.monotonic())
        fell = milvus.fell()
    finally:
        running.stop()
        round_end.close()
    if not fell and not unrecovered:
        if fault in faults.COORDINATOR_FAULTS:
            observed["reload_s"] = last_reload(milvus.directory / f"{milvus.active()}.log", given.collections + 1)
            if given.collections:
                probes.check_copy("smoke", clones.name(0), clones.name(given.collections - 1))
        store.mend()
        milvus.mend()
        probes.drop("smoke", name)
    return gaps, fell, unrecovered, running.failures(), observed or {}


def run(given, directory):
    import probes
    from report import Report

    about = {key: getattr(given, key) for key in ("label", "commit", "collections", "replicas", "ttl", "fence_ttl", "setting", "window", "pause")}
    report = Report(given.json, about)
    for name in given.store:
        store, milvus = started(name, given, directory / name)
        try:
            rounds = given.rounds if name != "etcd" or given.etcd_rounds is None else given.etcd_rounds
            # In turns, so that an hour of the machine is not one fault's alone.
            for number in range(1, rounds + 1):
                for fault in [] if given.standalone else given.fault:
                    # Milvus does not always recover from losing several processes, so later rounds would mean nothing.
                    if milvus.fell() or report.failed(name):
                        break
                    outcome = one_round(fault, f"round_{fault}_{number}".replace("-", "_"), store, milvus, given)
                    report.add(name, fault, number, *outcome)
            if not given.standalone:
                # A process whose session was lost learns of it at its next keepalive, and ends then.
                time.sleep(given.ttl / 3 + 5)
                report.afterwards(name, milvus.fell())
        finally:
            probes.disconnect("smoke")
            milvus.stop()
            store.stop()
    return True if given.standalone else report.end()


def main():
    given = arguments()
    if INSIDE not in os.environ:
        enter()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # The first process of a namespace is deaf to what it has no handler for.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    # The client logs each failed call.
    logging.disable(logging.CRITICAL)
    directory = Path(given.dir).absolute() if given.dir else Path(tempfile.mkdtemp(prefix="quorate-milvus-"))
    print(f"data and logs in {directory}", flush=True)
    try:
        good = run(given, directory)
    except Exception as error:  # Milvus' client has its own classes for what may happen.
        print(f"{type(error).__name__}: {error}", file=sys.stderr)
        return 2
    return 0 if good else 1


if __name__ == "__main__":
    sys.exit(main())
