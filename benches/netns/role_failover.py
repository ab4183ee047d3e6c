"""The outage that a client sees through the virtual IP, with `quorate run` and with keepalived."""

import asyncio
import json
import os
import random
import signal
import statistics
import time
from pathlib import Path

from pair import CHECK, PRIORITIES, KeepalivedPair, Pair, QuoratePair
from service_client import first_response
from tracking_pair import TrackingPair

# Both systems need this long to take a repaired host back as the standby.
REJOIN_SECONDS = 5
# The period of both systems' checks. A fault comes at a random point of it.
CHECK_SECONDS = 1
# A VRRP standby waits (256 - priority) / 256 of the advertisement interval before it takes over.
HIGHEST_PRIORITIES = (254, 253)


async def outage(pair: Pair, fault: str) -> float:
    """Returns the milliseconds from the fault until the other host responds."""
    active, _ = await first_response(pair)
    await asyncio.sleep(random.uniform(0, CHECK_SECONDS))
    began = time.monotonic()
    if fault == "crash":
        os.kill(active.pid, signal.SIGKILL)
    else:
        pair.hosts.power_off(active.host)
    successor, responded = await first_response(pair, other_than=active)
    if successor.host == active.host:
        raise SystemExit(f"{pair.system} did not move the role after a {fault}; the logs are in {pair.directory}")
    pair.hosts.reconnect(active.host)
    await pair.restore()
    return (responded - began) * 1000


async def compare(binary: Path, directory: Path, rounds: int) -> None:
    pairs = [QuoratePair(directory, binary, "--check", CHECK), KeepalivedPair(directory)]
    pairs += [TrackingPair(directory, priorities) for priorities in (PRIORITIES, HIGHEST_PRIORITIES)]
    for pair in pairs:
        await pair.restore()
    for fault in ("crash", "power-off"):
        gaps: dict[str, list[float]] = {pair.system: [] for pair in pairs}
        for _ in range(rounds):
            await asyncio.sleep(REJOIN_SECONDS)
            for pair in pairs:
                gaps[pair.system].append(round(await outage(pair, fault), 1))
        for system, values in gaps.items():
            print(json.dumps({"system": system, "fault": fault, "p50_ms": statistics.median(values), "gaps_ms": values}), flush=True)
