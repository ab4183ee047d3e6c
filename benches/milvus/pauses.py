"""Pauses that are shorter than the sessions' TTL, and so end no Milvus process on etcd."""

import time

from faults import Milvus, Store
from host_faults import descendants, frozen

# A metadata write that waits for the store blocks the other calls, which hides that an unfenced coordinator could serve them.
WITHOUT_DDL = "pause-two-15-no-ddl"
FAULTS = {
    **{f"pause-two-{seconds}": f"SIGSTOP to the store's leader and a follower for {seconds} s" for seconds in (4, 15)},
    **{f"pause-all-{seconds}": f"SIGSTOP to all members for {seconds} s" for seconds in (4, 15)},
    WITHOUT_DDL: "as pause-two-15, without the probe that creates partitions",
    "pause-active-5": "SIGSTOP to the active root coordinator and its proxy for 5 s",
}
# The round must also see harm that is done when the processes return.
AFTER_PAUSE_SECONDS = 3
TIMEOUT_SECONDS = 150


def members(store: Store, count: int) -> list[int]:
    """The process ids of that many members, starting with the leader."""
    leader = store.leader()
    if leader is None:
        raise RuntimeError("the store has no leader")
    return [store.members[(leader + n) % store.size].child.pid for n in range(count)]


def active_coordinator(milvus: Milvus) -> str:
    """Waits for the store, because a failed read says nothing about the role."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (name := milvus.active()) and not milvus.fell():
        if time.monotonic() > deadline:
            raise TimeoutError("no root coordinator is active")
        time.sleep(0.5)
    return name


def apply(fault: str, store: Store, milvus: Milvus) -> dict[str, object]:
    """Returns whether the active root coordinator has lost its role."""
    _, target, seconds, *_ = fault.split("-")
    active = active_coordinator(milvus)
    process = milvus.processes[active]
    pids = descendants(process.child.pid) if target == "active" else members(store, 2 if target == "two" else store.size)
    with frozen(*pids):
        time.sleep(int(seconds))
    time.sleep(AFTER_PAUSE_SECONDS)
    replaced = active_coordinator(milvus) != active
    if replaced and target == "active":
        # This is the only exit that does not fail the round.
        process.wanted = False
    return {"replaced": replaced}
