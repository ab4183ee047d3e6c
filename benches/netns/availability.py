"""Computes what a client saw during a fault from the output of writer/."""

import itertools
import json
import math
import statistics
from dataclasses import dataclass

ON_TIME_SECONDS = 1
# The second share leaves out this much of the fault.
FIRST_SECONDS = 10
# A shorter series of successes at the end of a fault may be chance.
RECOVERED_SECONDS = 5


@dataclass(frozen=True)
class Write:
    due: float
    ended: float
    error: str | None = None

    @property
    def is_on_time(self) -> bool:
        return self.error is None and self.ended - self.due <= ON_TIME_SECONDS


@dataclass(frozen=True)
class Round:
    on_time_percent: float
    on_time_after_10_s_percent: float
    longest_gap_s: float
    # None if the client did not recover.
    recovery_s: float | None
    new_terms: int


def parse(output: str) -> list[Write]:
    """Leaves out the last line if the writer has not finished it."""
    return [Write(**json.loads(line)) for line in output.split("\n")[:-1] if line.startswith("{")]


def measure(writes: list[Write], began: float, ended: float, new_terms: int) -> Round:
    """Counts the writes that were due during a fault from `began` to `ended`."""
    during = [write for write in writes if began <= write.due < ended]
    later = [write for write in during if write.due >= began + FIRST_SECONDS]
    return Round(percent_on_time(during), percent_on_time(later), longest_gap(during, began, ended), recovery(during, began, ended), new_terms)


def percent_on_time(writes: list[Write]) -> float:
    return round(100 * sum(write.is_on_time for write in writes) / len(writes), 1)


def longest_gap(writes: list[Write], began: float, ended: float) -> float:
    """Shows a failover even if the client keeps sending some writes to the faulty member."""
    successes = sorted(write.ended for write in writes if write.error is None and write.ended < ended)
    return round(max(later - earlier for earlier, later in itertools.pairwise([began, *successes, ended])), 2)


def recovery(writes: list[Write], began: float, ended: float) -> float | None:
    """A first success proves little under a partial fault, so this is the first one after the last late or failed write."""
    last_bad = max((write.due for write in writes if not write.is_on_time), default=None)
    if last_bad is None:
        return 0.0
    if last_bad > ended - RECOVERED_SECONDS:
        return None
    return round(min(write.ended for write in writes if write.due > last_bad) - began, 2)


def medians(rounds: list[Round]) -> dict[str, float | None]:
    """A round without recovery counts as the longest."""
    recovery_s = statistics.median(math.inf if one.recovery_s is None else one.recovery_s for one in rounds)
    return {
        "on_time_percent": round(statistics.median(one.on_time_percent for one in rounds), 1),
        "on_time_after_10_s_percent": round(statistics.median(one.on_time_after_10_s_percent for one in rounds), 1),
        "longest_gap_s": round(statistics.median(one.longest_gap_s for one in rounds), 2),
        "recovery_s": None if math.isinf(recovery_s) else round(recovery_s, 2),
        "new_terms": statistics.median(one.new_terms for one in rounds),
    }
