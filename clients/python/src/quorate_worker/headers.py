"""The headers by which a call names its replica and its process. See path.proto and cluster.proto."""

import os
import random

_PROCESS = random.SystemRandom().getrandbits(63)


def to_node(node_id: int) -> tuple[str, str]:
    """Makes a call reach this replica, wherever a load balancer sends it."""
    return "quorate-forward", str(node_id)


def dialled(address: str) -> tuple[str, bytes]:
    """Lets the leader tell whether a load balancer may have closed the stream."""
    return "quorate-dialled-bin", address.encode()


def of_process() -> tuple[str, str]:
    """Lets a drain outlast a session, and a new leader see that a worker has ended. Forks differ in the upper bits."""
    return "quorate-process", str(_PROCESS + (os.getpid() << 16))
