"""The store, the disk and the memory level off under steady keyed orders. Usage, as root: churn.py TICKETS"""

import asyncio
import json
import re
import time
from pathlib import Path

from shop import Shop

# A key lasts up to two minutes, and its history up to two more.
PERIOD_SECONDS = 300
SAMPLE_SECONDS = 5
# Without any limit, the third period would average 1.67 times the second.
GROWTH_MAX = 1.2


def sizes(shop):
    name = shop.hosts.names[0]
    status = json.loads(shop.fetch(name, "/v3/maintenance/status", {}))
    disk = 0
    for file in (shop.directory / name).rglob("*"):
        try:
            disk += 512 * file.stat().st_blocks
        except FileNotFoundError:
            continue
    memory = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{shop.pid(0)}/status").read_text())
    return {"store": int(status["dbSize"]), "disk": disk, "memory": 1024 * int(memory[1])}


def averages(shop):
    """A peak would depend on whether a large snapshot happens to meet a full log file."""
    samples = []
    for _ in range(PERIOD_SECONDS // SAMPLE_SECONDS):
        time.sleep(SAMPLE_SECONDS)
        samples.append(sizes(shop))
    found = {kind: sum(sample[kind] for sample in samples) // len(samples) for kind in samples[0]}
    print("average bytes:", found, "disk, MiB:", [sample["disk"] >> 20 for sample in samples], flush=True)
    return found


# The log frees its space in files of 8 MiB, and a long name fills several of those.
with Shop("--repeat-seconds=60", "--snapshot-every=1000", "--snapshot-keep=100", event="x" * 2000) as shop:
    asyncio.run(shop.settle())
    shop.start_buyers(4, 0.2)
    _, second, third = (averages(shop) for _ in range(3))
    shop.check_sales()
    assert all(third[kind] <= GROWTH_MAX * second[kind] for kind in second)
