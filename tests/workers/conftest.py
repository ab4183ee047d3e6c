import sys
from pathlib import Path

import pytest
from pools import PROGRAMS, Pool
from replicas import Cluster


def pytest_addoption(parser):
    for program in ("quorate", "released", "released-workers", "rust-worker", "go-worker", "scheduler", "scheduler-go-worker", "steering"):
        parser.addoption(f"--{program}", metavar="PATH")


@pytest.fixture(scope="session")
def built(request):
    return lambda program: request.config.getoption(f"--{program}") or pytest.fail(f"needs --{program}=PATH")


@pytest.fixture(params=PROGRAMS)
def program(request, built):
    is_released, _, language = request.param.rpartition("-")
    if not is_released:
        return [sys.executable, Path(__file__).with_name("worker.py")] if language == "python" else [built(f"{language}-worker")]
    directory = Path(built("released-workers"))
    if language == "python":
        return ["env", f"PYTHONPATH={directory / 'python'}", sys.executable, directory / "worker.py"]
    return [directory / f"{language}-worker"]


@pytest.fixture(scope="module")
def cluster(built, tmp_path_factory):
    with Cluster(built("quorate"), tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def pool(cluster, program):
    with Pool(cluster, program) as pool:
        yield pool
