import sys
from pathlib import Path

import pytest
from pools import Pool
from replicas import Cluster


def pytest_addoption(parser):
    for program in ("quorate", "released", "released-workers", "rust-worker", "go-worker", "scheduler", "scheduler-go-worker"):
        parser.addoption(f"--{program}", metavar="PATH")


@pytest.fixture(scope="session")
def built(request):
    return lambda program: request.config.getoption(f"--{program}") or pytest.fail(f"needs --{program}=PATH")


@pytest.fixture(params=["rust", "python", "go"])
def program(request, built):
    if request.param == "python":
        return [sys.executable, Path(__file__).with_name("worker.py")]
    return [built(f"{request.param}-worker")]


@pytest.fixture(scope="module")
def cluster(built, tmp_path_factory):
    with Cluster(built("quorate"), tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def pool(cluster, program):
    with Pool(cluster, program) as pool:
        yield pool
