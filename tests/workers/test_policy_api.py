"""A pool's policy, from Python and Go."""

import json
import subprocess

import pytest
from quorate_worker import Pool, Rejected
from replicas import ENVIRONMENT, WAIT_SECONDS, block_on


@pytest.fixture
def change(pool, program, request):
    """Changes the policy, and returns its fields in the order of pool_policy.proto."""

    def python(**settings):
        client = Pool(pool.cluster.channel, pool.name)
        block_on(lambda: client.set_policy(**settings))
        policy = block_on(client.policy)
        return [getattr(policy, field.name) for field in policy.DESCRIPTOR.fields]

    def go(**settings):
        options = {"env": {**ENVIRONMENT, "QUORATE_SEEDS": pool.cluster.seeds}, "timeout": WAIT_SECONDS, "text": True}
        command = [*program, pool.name, "policy"]
        numbers = {name: float(value) for name, value in settings.items()}
        result = subprocess.run(command, input=json.dumps(numbers), capture_output=True, check=False, **options)
        if result.returncode:
            raise Rejected("", result.stderr)
        return [int(field) for field in result.stdout.split()]

    return {"python": python, "go": go}[request.node.callspec.params["program"]]


@pytest.mark.parametrize("program", ["python", "go"], indirect=True)
def test_a_change_keeps_the_other_fields_and_a_bad_one_keeps_all(change):
    change(load_deadline=7.5, move_budget_percent=20, max_items_per_worker=9, restart_grace=0.0001)
    assert change(standbys=2) == [7500, 20, 9, 1, 2, 0, 0]
    with pytest.raises(Rejected, match="standbys"):
        change(standbys=3, move_budget_percent=30)
    with pytest.raises((Rejected, ValueError), match=r"grace|negative"):
        change(restart_grace=-0.0001)
    assert change(standbys=0, load_deadline=0) == [30000, 20, 9, 1, 0, 0, 0]
    assert change(set_aside_after_crashes=5, prepared_updates=True)[5:] == [5, 1]
    assert change(prepared_updates=False)[5:] == [5, 0]
