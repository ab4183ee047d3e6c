"""Workers whose items become ready and then fail. The leader handles them, so one language is enough."""

import pytest
from replicas import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("program", ["python"], indirect=True)]


@pytest.mark.parametrize("unstable", [["one"], ["one", "two"]])
def test_a_worker_that_fails_ready_items_is_sick_until_it_is_repaired(pool, unstable, tmp_path):
    pool.put("abcdef", "plain")
    for name in unstable:
        pool.start(name, "unstable", REPAIRED=tmp_path / "repaired")
    wait_for(lambda: pool.events)
    pool.start("healthy")
    wait_for(lambda: [name for name, worker in pool.members().items() if worker.sick] == unstable)
    pool.settle(healthy=6)
    (tmp_path / "repaired").touch()
    pool.settle(**dict.fromkeys([*unstable, "healthy"], 6 // (len(unstable) + 1)))
    assert not any(worker.sick for worker in pool.members().values())


def test_items_keep_restarting_while_all_workers_fail_them(pool, tmp_path):
    keys = [f"item-{number}" for number in range(40)]
    for name in ("one", "two"):
        pool.start(name, "unstable", REPAIRED=tmp_path / "repaired")
    pool.put(keys, "plain")
    # With one item per worker at a time, five runs of each would take 200 s.
    wait_for(lambda: all(sum(event.key == key for event in list(pool.events)) >= 10 for key in keys))
    (tmp_path / "repaired").touch()
    wait_for(lambda: len(pool.running()) == len(keys) and not any(item.failures for item in pool.items().values()))
    wait_for(lambda: not any(worker.sick for worker in pool.members().values()))
