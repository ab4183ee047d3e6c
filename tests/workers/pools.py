"""A pool with its worker processes, and the history of their runs."""

import socket
import subprocess
import threading
import uuid
from collections import Counter, defaultdict, namedtuple

from quorate.v1 import pool_pb2
from quorate.v1.pool_pb2_grpc import PoolsStub
from replicas import ENVIRONMENT, block_on, wait_for

Event = namedtuple("Event", "worker what key token payload", defaults=[""])
READY = pool_pb2.PoolItem.STATE_READY
# The parameters of the fixture `program`.
PROGRAMS = ["rust", "python", "go"]
RELEASED_PROGRAMS = [f"released-{language}" for language in PROGRAMS]


def local_socket():
    result = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    result.bind("")
    return result


class Pool:
    def __init__(self, cluster, program):
        self.cluster, self.name = cluster, uuid.uuid4().hex
        self.workers, self.events = {}, []
        # With the events of copies.
        self.all_events = []
        self._program, self._labels = program, {}
        # The workers whose runs may overlap with their successors'.
        self.may_overlap = set()
        # All workers print to one socket, so the events are in their real order.
        self._output = local_socket()
        self._reader = threading.Thread(target=self._read, daemon=True)

    def __enter__(self):
        self._reader.start()
        return self

    def __exit__(self, *_):
        for label in self.workers:
            self.kill(label)
        self._output.sendto(b"", self._output.getsockname())
        self._reader.join()
        self._output.close()
        self.print_history()
        tokens, owners = Counter(), {}
        for event in self.events:
            if event.what == "start":
                assert event.token > tokens[event.key], f"the token of {event} did not rise"
                assert event.key not in owners, f"{event} overlaps with a run of {owners.get(event.key)}"
                tokens[event.key] = event.token
                if event.worker not in self.may_overlap:
                    owners[event.key] = event.worker
            else:
                ended = list(owners) if event.what == "exit" else [event.key]
                owners = {key: owner for key, owner in owners.items() if owner != event.worker or key not in ended}

    def print_history(self):
        print(*self.all_events, sep="\n")

    def start(self, label, *extra, name=None, ttl=30, mode="default", stderr=None, **variables):
        command = [*self._program, self.name, name or label, str(ttl * 1000), mode, *extra]
        environment = {**ENVIRONMENT, "QUORATE_SEEDS": self.cluster.seeds, **variables}
        if mode == "overlap":
            self.may_overlap.add(label)
        with local_socket() as output:
            output.connect(self._output.getsockname())
            self._labels[output.getsockname()] = label
            self.workers[label] = subprocess.Popen(command, stdout=output, stderr=stderr, env=environment, text=True)
        return self.workers[label]

    def kill(self, label):
        self.workers[label].kill()
        self.workers[label].wait()
        with local_socket() as output:
            self._labels[output.getsockname()] = label
            output.sendto(b"exit - 0\n", self._output.getsockname())

    def call(self, method, **fields):
        request = getattr(pool_pb2, f"{method}Request")(pool=self.name, **fields)
        return block_on(lambda: getattr(PoolsStub(self.cluster.channel), method)(request))

    def put(self, keys, payload="linger"):
        for key in keys:
            self.call("PutPoolItem", key=key, payload=payload.encode())

    def items(self):
        return {item.key: item for item in self.call("ListPoolItems").items}

    def members(self):
        return {worker.name: worker for worker in self.call("ListPoolWorkers").workers}

    def running(self):
        """The (worker, key, token) of each handler that runs."""
        runs = set()
        for worker, what, key, token, _ in list(self.events):
            runs ^= {run for run in runs if run[0] == worker} if what == "exit" else {(worker, key, token)}
        return runs

    def standbys(self):
        """The (worker, key) of each handler that waits to become the owner."""
        waiting = set()
        for worker, what, key, *_ in list(self.all_events):
            if what == "prepared":
                waiting.add((worker, key))
            else:
                waiting = {copy for copy in waiting if copy[0] != worker or (what != "exit" and copy[1] != key)}
        return waiting

    def settle(self, **counts):
        """Waits until these workers run that many ready items, and the cluster lists the same runs."""

        def settled():
            listed = {(item.owner, key, item.token) for key, item in self.items().items() if item.state == READY}
            return listed == self.running() and Counter(run[0] for run in listed) == counts and listed

        return wait_for(settled)

    def _read(self):
        partial = defaultdict(str)
        while (received := self._output.recvfrom(65536))[0]:
            data, sender = received
            *lines, partial[sender] = (partial[sender] + data.decode()).split("\n")
            for what, key, token, *payload in map(str.split, lines):
                event = Event(self._labels[sender], what, key, int(token), *payload)
                self.all_events.append(event)
                if what not in ("prepare", "prepared", "discard"):
                    self.events.append(event)
