"""The workers of examples/scheduler, with its replicas."""

import subprocess
import sys
from pathlib import Path

import pytest
from quorate.v1.pool_pb2 import ListPoolWorkersRequest
from quorate.v1.pool_pb2_grpc import PoolsStub
from replicas import ENVIRONMENT, WAIT_SECONDS, Cluster, block_on, wait_for
from scheduler_pb2 import SubmitRequest
from scheduler_pb2_grpc import SchedulerStub

PYTHON_WORKER = Path(__file__).parents[2] / "examples/scheduler/python/worker.py"


@pytest.fixture(params=["rust", "python", "go"])
def program(request, built):
    if request.param == "rust":
        return [built("scheduler"), "worker"]
    return [sys.executable, PYTHON_WORKER] if request.param == "python" else [built("scheduler-go-worker")]


@pytest.mark.slow
def test_sigterm_hands_the_shards_over(program, built, tmp_path):
    with Cluster(built("scheduler"), tmp_path, "a") as cluster:

        def owners():
            listed = block_on(lambda: PoolsStub(cluster.channel).ListPoolWorkers(ListPoolWorkersRequest(pool="shards")))
            return [worker.name for worker in listed.workers if worker.items]

        environment = {**ENVIRONMENT, "QUORATE_SEEDS": cluster.seeds}
        one, two = (subprocess.Popen([*program, name], env=environment) for name in ("one", "two"))
        try:
            wait_for(lambda: owners() == ["one", "two"])
            one.terminate()
            assert one.wait(WAIT_SECONDS) == 0
            assert owners() == ["two"]
        finally:
            for worker in (one, two):
                worker.kill()
                worker.wait()


@pytest.mark.slow
def test_each_job_runs_once_across_a_failover(program, built, tmp_path):
    output, jobs = tmp_path / "output", [f"job-{number:03}" for number in range(30)]
    with Cluster(built("scheduler"), tmp_path, request_ids=True) as cluster, output.open("w") as file:

        def submit(job):
            block_on(lambda: SchedulerStub(cluster.channel).Submit(SubmitRequest(payload=job)))

        for job in jobs[:25]:
            submit(job)
        leader = cluster.leader()
        worker = subprocess.Popen([*program, "one"], stdout=file, env={**ENVIRONMENT, "QUORATE_SEEDS": cluster.seeds})
        try:
            wait_for(output.read_text)
            cluster.kill(leader)
            for job in jobs[25:]:
                submit(job)
            wait_for(lambda: set(jobs) <= set(output.read_text().split()))
        finally:
            worker.kill()
            worker.wait()
    assert sorted(line.split()[-1] for line in output.read_text().splitlines()) == jobs
