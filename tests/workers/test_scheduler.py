"""The Python and Go workers of examples/scheduler, with its replicas."""

import subprocess
import sys
from pathlib import Path

import pytest
from replicas import ENVIRONMENT, Cluster, block_on, wait_for
from scheduler_pb2 import SubmitRequest
from scheduler_pb2_grpc import SchedulerStub

PYTHON_WORKER = Path(__file__).parents[2] / "examples/scheduler/python/worker.py"


@pytest.mark.slow
@pytest.mark.parametrize("language", ["python", "go"])
def test_each_job_runs_once_across_a_failover(language, built, tmp_path):
    program = [sys.executable, PYTHON_WORKER] if language == "python" else [built("scheduler-go-worker")]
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
