"""Chooses the cluster when the seeds lead to several, by the rules in docs/internals/client-protocol.md."""

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Iterable
from functools import partial

from . import timers
from .waiting import sleep_patiently, until

log = logging.getLogger(__name__)


class SeedVote:
    def __init__(self, seeds: Iterable[str]) -> None:
        self.chosen = b""
        self.is_overruled = False
        self._is_confirmed = False
        self._seeds = set(seeds)
        # The last cluster that each seed has named. A seed that fails keeps its vote, so a restart breaks no tie.
        self._votes: dict[str, bytes] = {}
        # The seeds that have neither responded nor failed, until the wait is over.
        self._awaited = set(self._seeds)
        self._decided = asyncio.Event()

    async def admit(self, address: str, cluster_id: bytes) -> None:
        """Counts a report, waits briefly for the other seeds, and raises ValueError unless they choose its cluster.

        A replica that has joined no cluster passes.
        """
        self.record(address, cluster_id)
        if not cluster_id:
            return
        if not self.chosen:
            with contextlib.suppress(TimeoutError):
                async with until(partial(sleep_patiently, timers.SEED_WAIT)):
                    await self._decided.wait()
            self.end_wait()
        if not self.chosen:
            raise ValueError("the seeds lead to different clusters, and none has a majority")
        if cluster_id != self.chosen:
            raise ValueError("belongs to another cluster; after a restore, restart this client")
        if self.is_overruled:
            raise ValueError("most seeds lead to another cluster than this one; restart this client")

    def record(self, address: str, cluster_id: bytes) -> None:
        """An empty id stands for a failure."""
        if address not in self._seeds:
            return
        self._awaited.discard(address)
        if cluster_id and self._votes.get(address) != cluster_id:
            self._votes[address] = cluster_id
            if len(set(self._votes.values())) > 1:
                votes = ", ".join(f"{seed} is in cluster {vote.hex()}" for seed, vote in self._votes.items())
                log.warning("a seed leads to another cluster than the rest: %s", votes)
        self._count()

    def end_wait(self) -> None:
        self._awaited.clear()
        self._count()

    def _count(self) -> None:
        if self._is_confirmed or self.is_overruled or not self._votes:
            return
        counts = Counter(self._votes.values())
        first, most = counts.most_common(1)[0]
        if not self.chosen:
            if 2 * most <= len(self._seeds if self._awaited else self._votes):
                return
            self.chosen = first
            self._decided.set()
        self._is_confirmed = 2 * counts[self.chosen] >= len(self._seeds)
        self.is_overruled = not self._is_confirmed and 2 * most > len(self._seeds)
