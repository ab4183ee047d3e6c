"""Random faults while the active program appends to a file that both hosts share."""

import asyncio
import contextlib
import itertools
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path

from hosts import COUNT, executes
from pair import CANDIDATES, CHECK, ROLE, KeepalivedPair, Pair, QuoratePair
from service import WRITES
from service_client import Instance, first_response

FAULTS = (
    "kill-program",
    "freeze-program",
    "kill-supervisor",
    "freeze-supervisor",
    "freeze-both",
    "kill-watchdog",
    "cut-holder",
    "cut-any",
    "kill-leader",
    "power-off",
    "transfer",
    "kill-both",
    "lose-carrier",
    "stall-log",
    "fail-check",
)
# These leave the service where it is, or may.
HARMLESS_FAULTS = ("cut-any", "kill-leader", "transfer")
# The share of single faults that last until a healthy candidate serves, and how long that may take: several TTLs.
LASTING_FAULT_SHARE = 0.5
OUTAGE_SECONDS_MAX = 20
# Faults end before, around and after the holder's deadline.
FAULT_SECONDS_MAX = 5
SECOND_FAULT_SHARE = 0.25
PARTITION_SECONDS = 8
# Without the supervisor and the watchdog, only the kernel removes the address: after the TTL of 3 s, with a timer that
# is rounded to seconds.
ADDRESS_EXPIRY_SECONDS_MAX = 5
SUPERVISOR_FAULTS = {"kill-supervisor", "freeze-supervisor", "freeze-both"}


def interleaved_writes(pair: Pair) -> tuple[int, int]:
    """Returns how many runs of the program wrote, and how often one wrote again after another had begun."""
    with (pair.directory / WRITES).open() as lines:
        turns = [line for line, _ in itertools.groupby(lines)]
    return len(set(turns)), len(turns) - len(set(turns))


def tokens_rise(pair: Pair) -> bool:
    with (pair.directory / WRITES).open() as lines:
        tokens = [int(line.split()[2]) for line, _ in itertools.groupby(lines)]
    return all(earlier < later for earlier, later in itertools.pairwise([0, *tokens]))


class AddressMonitor:
    """Counts the samples in which both hosts have the virtual IP: as `expiring` if it is left to the kernel, or else as `doubled`."""

    def __init__(self, pair: Pair) -> None:
        self.samples = self.doubled = self.expiring = 0
        self.doubled_at: set[str] = set()
        self.expiry_deadlines: dict[int, float] = {}
        self.entry = f"-- {pair.hosts.virtual_ip}\n".encode()
        self.tables = [self.open_routes(pair, host) for host in CANDIDATES]
        self.task = asyncio.create_task(self.run())

    @staticmethod
    def open_routes(pair: Pair, host: int) -> int:
        """The descriptor keeps showing the host's local routes after the process has ended."""
        command = [*pair.hosts.command(host), "sh", "-c", "echo; cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
            assert shell.stdout
            shell.stdout.readline()
            return os.open(f"/proc/{shell.pid}/net/fib_trie", os.O_RDONLY)

    async def run(self) -> None:
        while True:
            # The first host is read twice, so that a move between two reads does not count.
            held = [self.entry in os.pread(table, 4096, 0) for table in (*self.tables, self.tables[0])]
            self.samples += any(held)
            now = time.monotonic()
            self.expiry_deadlines = {host: end for host, end in self.expiry_deadlines.items() if held[host] and now < end}
            if all(held) and self.expiry_deadlines:
                self.expiring += 1
            elif all(held):
                self.doubled += 1
                self.doubled_at.add(time.strftime("%T"))
            await asyncio.sleep(0.01)


def send(pid: int, number: signal.Signals) -> None:
    """A negative `pid` names a process group. An earlier fault may have ended the process."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def watchdogs(supervisor: int) -> list[int]:
    """Empty if an earlier fault has ended the supervisor."""
    with contextlib.suppress(OSError):
        children = map(int, Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split())
        return [pid for pid in children if executes(pid, f"/proc/{supervisor}/exe")]
    return []


@contextlib.asynccontextmanager
async def injected(fault: str, pair: QuoratePair, active: Instance, leader: int) -> AsyncIterator[None]:
    supervisor = pair.supervisors[active.host].pid
    killed = {
        "kill-program": [active.pid],
        "kill-supervisor": [supervisor],
        "kill-watchdog": watchdogs(supervisor),
        "kill-both": [supervisor, *watchdogs(supervisor)],
        "stall-log": [active.pid],
        "kill-leader": [pair.cluster.pid(leader)],
    }
    frozen = {"freeze-program": [-active.pid], "freeze-supervisor": [supervisor], "freeze-both": [supervisor, -active.pid]}
    cut = {"cut-holder": active.host, "cut-any": random.randrange(COUNT), "power-off": active.host}.get(fault)
    log, sick = pair.logs[active.host], pair.directory / f"sick-{pair.hosts.names[active.host]}"
    if fault == "kill-both":
        # Neither may see the other die.
        for pid in killed[fault]:
            send(pid, signal.SIGSTOP)
    elif fault == "stall-log":
        send(log.collector.pid, signal.SIGSTOP)
        log.fill()
    elif fault == "lose-carrier":
        pair.hosts.set_client_carrier(active.host, is_up=False)
    elif fault == "fail-check":
        sick.touch()
    for pid in killed.get(fault, []):
        send(pid, signal.SIGKILL)
    for pid in frozen.get(fault, []):
        send(pid, signal.SIGSTOP)
    if fault == "power-off":
        pair.hosts.power_off(active.host)
    elif cut is not None:
        pair.hosts.cut_off(cut)
    elif fault == "transfer":
        # It fails if the standby is not eligible, which the faults before it decide.
        with (pair.directory / "transfer.log").open("ab") as file:
            transfer = await asyncio.create_subprocess_exec(*pair.command("role", "transfer", ROLE), stdout=file, stderr=file)
    yield
    # After a very short fault, `restore` would take a dying process for a live one.
    for process in (pair.cluster.processes[pair.hosts.names[leader]], pair.supervisors[active.host]):
        if process.pid in killed.get(fault, []):
            process.wait()
    send(log.collector.pid, signal.SIGCONT)
    pair.hosts.set_client_carrier(active.host, is_up=True)
    sick.unlink(missing_ok=True)
    if fault == "transfer":
        send(transfer.pid, signal.SIGKILL)
        await transfer.wait()
    for pid in frozen.get(fault, []):
        send(pid, signal.SIGCONT)
    if cut is not None:
        pair.hosts.reconnect(cut)


async def partition(pair: Pair) -> int:
    """Cuts off the active host, and returns the number of interleaved writes."""
    await pair.restore()
    active, _ = await first_response(pair)
    await asyncio.sleep(2)
    pair.hosts.cut_off(active.host)
    await asyncio.sleep(PARTITION_SECONDS)
    await first_response(pair, other_than=active)
    pair.hosts.reconnect(active.host)
    await asyncio.sleep(2)
    _, interleaved = interleaved_writes(pair)
    print(json.dumps({"system": pair.system, "fault": "partition", "seconds": PARTITION_SECONDS, "interleaved": interleaved}), flush=True)
    return interleaved


async def leader_changes_keep_the_role(pair: QuoratePair) -> bool:
    before, _ = await first_response(pair)
    for fault in ("kill", "freeze"):
        leader, _ = await pair.cluster.settle()
        pair.cluster.inject(fault, leader)
        await asyncio.sleep(FAULT_SECONDS_MAX)
        pair.cluster.repair(fault, leader)
    return (await first_response(pair))[0] == before


def disables_supervisor_and_watchdog(faults: list[str]) -> bool:
    return "kill-both" in faults or ("kill-watchdog" in faults and not SUPERVISOR_FAULTS.isdisjoint(faults))


async def random_faults(pair: QuoratePair, count: int, monitor: AddressMonitor) -> tuple[Counter[str], float]:
    """Deals the faults from shuffled decks, so that a short run has every kind. Also returns the longest outage."""
    deck = itertools.chain.from_iterable(random.sample(FAULTS, len(FAULTS)) for _ in itertools.count())
    done: Counter[str] = Counter()
    outages = []

    async def wait_for_service(other_than: Instance | None = None) -> Instance:
        began = time.monotonic()
        instance, responded = await first_response(pair, other_than)
        outages.append(responded - began)
        return instance

    while done.total() < count:
        await pair.restore()
        active = await wait_for_service()
        leader, _ = await pair.cluster.settle()
        dealt = list(itertools.islice(deck, 2 if random.random() < SECOND_FAULT_SHARE else 1))
        async with contextlib.AsyncExitStack() as faults:
            for count_so_far, fault in enumerate(dealt, 1):
                print(f"{time.strftime('%T')} {fault} with {active}", file=sys.stderr, flush=True)
                if disables_supervisor_and_watchdog(dealt[:count_so_far]):
                    monitor.expiry_deadlines[active.host] = time.monotonic() + ADDRESS_EXPIRY_SECONDS_MAX
                await faults.enter_async_context(injected(fault, pair, active, leader))
                if len(dealt) == 1 and random.random() < LASTING_FAULT_SHARE:
                    await wait_for_service(None if fault in HARMLESS_FAULTS else active)
                else:
                    await asyncio.sleep(random.uniform(0, FAULT_SECONDS_MAX))
                done[fault] += 1
    await pair.restore()
    await wait_for_service()
    return done, max(outages)


async def check(binary: Path, directory: Path, count: int) -> bool:
    # The program fails all the time here, so the usual back-off would leave the role vacant for most of the run.
    pair = QuoratePair(directory, binary, "--check", CHECK, "--backoff-max", "100ms", "--start-period", "2s", "--stop-timeout", "2s")
    pair.options += ("--host-check", f"test ! -e {pair.directory}/sick-$QUORATE_CANDIDATE")
    pair.hosts.separate_client_network()
    keepalived = KeepalivedPair(directory)
    monitor, keepalived_monitor = AddressMonitor(pair), AddressMonitor(keepalived)
    _, keepalived_interleaved = await asyncio.gather(partition(pair), partition(keepalived))
    keepalived_monitor.task.cancel()
    for host in CANDIDATES:
        keepalived.hosts.power_off(host)
    role_stayed = await leader_changes_keep_the_role(pair)
    done, outage = await random_faults(pair, count, monitor)
    runs, interleaved = interleaved_writes(pair)
    figures = {"faults": done, "runs": runs, "interleaved": interleaved, "address_samples": monitor.samples, "doubled": monitor.doubled}
    print(json.dumps({"system": pair.system, "outage_max_s": round(outage, 1), "expiring": monitor.expiring} | figures), flush=True)
    problems = {
        "the writes of two programs are interleaved": interleaved,
        f"both hosts had the virtual IP at {sorted(monitor.doubled_at)}": monitor.doubled,
        "a healthy candidate did not serve in time": outage > OUTAGE_SECONDS_MAX,
        "a fencing token did not rise": not tokens_rise(pair),
        "a change of Quorate's leader moved the role": not role_stayed,
        "the checks did not notice keepalived's two masters": not (keepalived_interleaved and keepalived_monitor.doubled),
    }
    for problem in filter(problems.get, problems):
        print(problem, file=sys.stderr)
    return not any(problems.values())
