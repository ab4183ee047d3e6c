"""Every order counts exactly once while replicas are killed, frozen and cut off. Usage, as root: faults.py TICKETS"""

import asyncio
import random

from shop import Shop

ROUNDS = 4


async def inject_faults(shop):
    await shop.settle()
    shop.start_buyers(12, 0.1)
    for fault in ROUNDS * ["kill", "freeze", "cut"]:
        for offset in (0, random.choice([1, 2])):
            leader, _ = await shop.settle()
            await asyncio.sleep(1)
            host = (leader + offset) % 3
            shop.inject(fault, host)
            await asyncio.sleep(random.uniform(0.2, 3))
            shop.repair(fault, host)


with Shop() as shop:
    asyncio.run(inject_faults(shop))
    shop.check_sales()
    assert shop.failures, "no buyer met a fault"
