"""Shortens the waits of a path search as a worker's deadline nears.

After lost packets TCP resends too late, so only a new connection can renew the session in time.
"""

import asyncio
import math
from weakref import WeakKeyDictionary


class Pace:
    def __init__(self) -> None:
        # The deadline of each session, in the loop's time.
        self.deadlines: WeakKeyDictionary[object, float] = WeakKeyDictionary()

    def limit(self, seconds: float) -> float:
        """Allows half of the time until the next deadline. After a deadline, haste saves no item."""
        now = asyncio.get_running_loop().time()
        shares = [(deadline - now) / 2 for deadline in self.deadlines.values() if deadline > now]
        return min([seconds, *shares])

    def has_deadline(self) -> bool:
        return self.limit(math.inf) < math.inf
