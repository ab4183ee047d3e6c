"""A pool whose processes hold many workers each."""

import contextlib
import re
import time
import uuid
from collections import Counter
from pathlib import Path

import launcher
import quorate_worker
from pools import READY, Pool
from quorate.v1.pool_pb2 import ListPoolsRequest, PoolItem
from quorate.v1.pool_pb2_grpc import PoolsStub
from quorate.v1.pool_policy_pb2 import ListPoolStandbysRequest
from quorate.v1.pool_policy_pb2_grpc import PoolPoliciesStub
from replicas import block_on, wait_for

# The leader detects the crash of a process, so one live worker could hide the broken streams of the others in it.
PROCESSES = 30
ITEMS_PER_WORKER = 10


def dials_in_network_of(process):
    names, values = (line.split() for line in Path(f"/proc/{process.pid}/net/snmp").read_text().splitlines() if line.startswith("Tcp:"))
    return int(values[names.index("ActiveOpens")])


class Fleet(Pool):
    def __init__(self, cluster, program, standbys):
        super().__init__(cluster, program)
        self._api, self._standbys = quorate_worker.Pool(cluster.channel, self.name), standbys
        # The label of each live worker's process.
        self._live = {}
        # The (worker, key, token) of each owned item in the latest listing.
        self._runs = set()
        # The keys that the latest change has restarted.
        self._changed = set()

    def print_history(self):
        print(f"  {len(self.all_events)} events of handlers")

    def populate(self, size, mode, **options):
        """Starts the workers, and then puts their items. `options` are those of `start`."""
        began, processes = time.monotonic(), min(PROCESSES, size // 2)
        block_on(lambda: self._api.set_policy(standbys=self._standbys))
        extra = ["prepares"] if self._standbys else []
        for first in range(processes):
            label, names = f"process-{first}", [f"worker-{number}" for number in range(first, size, processes)]
            with (self.cluster.directory / f"{label}.log").open("w") as log:
                self.start(label, *extra, name=",".join(names), mode=mode, stderr=log, **options)
            self._live |= dict.fromkeys(names, label)
            wait_for(lambda: self._joined() == len(self._live))
        joined = time.monotonic()
        self._change(f"item-{number}" for number in range(size * ITEMS_PER_WORKER))
        self._settle()
        print(f"  {size} workers joined in {joined - began:.1f} s, and their items were ready {time.monotonic() - joined:.1f} s later")

    def kill_processes(self, labels):
        """Returns the seconds until all their items have started again."""
        keys = {key for worker, key, _ in self._runs if self._live[worker] in labels}
        assert keys
        began, position = time.monotonic(), len(self.events)
        # `kill` waits for the exit, which would spread the crashes out.
        for label in labels:
            self.workers[label].kill()
        for label in labels:
            self.kill(label)
        self._live = {worker: label for worker, label in self._live.items() if label not in labels}
        self._wait_for_events("start", keys, position)
        return time.monotonic() - began

    @contextlib.contextmanager
    def surviving(self, fault, is_outage=False):
        """Checks the fleet after the fault in the block, and prints its figures. An outage may stop items, but ends no session."""
        print(f"  {fault}: ", end="", flush=True)
        survivor = self.workers["process-1"]
        dials, position = dials_in_network_of(survivor), len(self.events)
        yield
        ended = time.monotonic()
        if is_outage:
            stopped, self._runs = sum(event.what == "stop" for event in self.events[position:]), set()
            self._settle(may_restart=True)
            print(f"{stopped} runs stopped, all were ready after {time.monotonic() - ended:.1f} s, ", end="", flush=True)
            position = len(self.events)
        before = {run for run in self._runs if run[0] in self._live}
        # Only a worker that has a stream to the leader can obey, so no session is still about to expire afterwards.
        changed = {worker: key for worker, key, _ in sorted(before)}
        self._change(changed.values())
        self._wait_for_events("stop", changed.values(), position)
        print(f"recovered in {time.monotonic() - ended:.1f} s, ", end="", flush=True)
        self._settle()
        print(f"{dials_in_network_of(survivor) - dials} dials, {len(before - self._runs) - len(changed)} other runs ended")

    def _change(self, keys):
        payload, self._changed = uuid.uuid4().hex.encode(), set(keys)
        block_on(lambda: self._api.put_all((key, payload, 1) for key in self._changed))

    def _wait_for_events(self, what, keys, position):
        missing = set(keys)

        def arrived():
            nonlocal position
            self._check_processes()
            events = self.events[position:]
            position += len(events)
            missing.difference_update(event.key for event in events if event.what == what)
            return not missing

        launcher.wait_for(f"the {what} of {len(missing)} items", arrived, pause=0.05)

    def _settle(self, may_restart=False):
        pending = {}

        def settled():
            self._check_processes()
            items = block_on(self._api.list)
            runs = {(item.owner, item.key, item.token) for item in items if item.owner}
            self._check_sessions()
            if not may_restart:
                self._check_deadlines(runs)
            self._check_nothing_set_aside(items)
            self._runs = runs
            counts = Counter(worker for worker, _, _ in runs)
            pending.update(
                unready_items=sum(item.state != READY for item in items),
                unready_standbys=self._standbys * len(items) - self._ready_standbys(),
                runs_unlike_listing=len({(self._live.get(worker), key, token) for worker, key, token in runs} ^ self.running()),
                extra_sessions=self._joined() - len(self._live),
                # One item to change, and one whose token shows that the worker has not stopped.
                workers_below_two_items=sum(counts[worker] < 2 for worker in self._live),
            )
            return not any(pending.values())

        # A listing is costly for the leader.
        launcher.wait_for(pending, settled, pause=1)

    def _check_processes(self):
        for label in set(self._live.values()):
            assert self.workers[label].poll() is None, f"{label} has exited: {(self.cluster.directory / f'{label}.log').read_text()[-2000:]}"

    def _check_sessions(self):
        logs = "".join((self.cluster.directory / f"{name}.log").read_text() for name in self.cluster.members)
        lost = self._live.keys() & re.findall(r'a session has ended.* worker="([^"]*)"', logs)
        assert not lost, f"{len(lost)} of {len(self._live)} live workers lost their sessions, such as {min(lost)}"

    def _check_deadlines(self, runs):
        """A worker that passes its deadline keeps no token, and starts the same items again. Balancing only takes items away."""
        held = {(worker, key) for worker, key, _ in self._runs if key not in self._changed}
        stopped = {worker for worker, key, _ in runs if (worker, key) in held} - {worker for worker, _, _ in self._runs & runs}
        assert not stopped, f"{len(stopped)} of {len(self._live)} live workers stopped their items, such as {min(stopped)}"

    def _check_nothing_set_aside(self, items):
        keys = [item.key for item in items if item.state == PoolItem.STATE_SET_ASIDE]
        assert not keys, f"{len(keys)} items are set aside, such as {keys[0]}"
        # The leader may have retried an item since.
        self._check_logs(r"health changed.*set.aside.*")

    def _check_logs(self, forbidden):
        for name in self.cluster.members:
            line = re.search(forbidden, (self.cluster.directory / f"{name}.log").read_text())
            assert not line, line[0]

    def _joined(self):
        pools = block_on(lambda: PoolsStub(self.cluster.channel).ListPools(ListPoolsRequest())).pools
        return sum(pool.workers for pool in pools if pool.name == self.name)

    def _ready_standbys(self):
        ready, request = 0, ListPoolStandbysRequest(pool=self.name, page={"rows": 1000})
        while True:
            page = block_on(lambda: PoolPoliciesStub(self.cluster.channel).ListPoolStandbys(request))
            ready += sum(copy.ready for item in page.items for copy in item.standbys)
            if not page.next_token:
                return ready
            request.page.token = page.next_token
