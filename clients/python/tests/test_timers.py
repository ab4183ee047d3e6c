"""The timers that the clients share."""

import asyncio
import re
import time
from pathlib import Path

import pytest

from quorate_worker import timers
from quorate_worker.redial import next_redial
from quorate_worker.waiting import sleep_patiently

PAGE = Path(__file__).parents[3] / "docs/internals/client-protocol.md"


def test_the_timers_are_those_of_the_manual():
    section = PAGE.read_text().split("\n## Timers\n")[1].split("\n## ")[0]
    documented = {}
    for name, value in re.findall(r"^\| `(\w+)` \|([^|]+)", section, re.MULTILINE):
        if "TTL" in value:
            documented[f"{name.upper()}_DIVISOR"] = int(value.removeprefix(" TTL /"))
        else:
            number, unit = value.split()
            documented[name.upper()] = int(number) / {"s": 1, "ms": 1000}[unit]
    assert {name: value for name, value in vars(timers).items() if name.isupper()} == documented


@pytest.mark.parametrize(("late_waits", "extensions"), [(0, 0), (1, 1), (100, 4)])
def test_a_starved_client_waits_again_but_not_forever(monkeypatch, late_waits, extensions):
    waits = []

    async def sleep(seconds):
        waits.append(seconds)

    monkeypatch.setattr(asyncio, "sleep", sleep)
    # Each late wait takes a second too long.
    monkeypatch.setattr(time, "monotonic", lambda: sum(waits) + min(len(waits), late_waits))
    asyncio.run(sleep_patiently(2))
    assert waits == [2] + extensions * [timers.PATIENCE]


@pytest.mark.parametrize(
    ("another_responds", "delays"), [(True, [0.02, 5, 10, 20, 30, 30, 30]), (False, [0.02, 0.04, 0.08, 0.16, 0.32, 0.64, 1, 1])]
)
def test_redials_are_rare_while_another_replica_responds(another_responds, delays):
    assert [next_redial(last, another_responds) for last in [0, *delays[:-1]]] == delays
