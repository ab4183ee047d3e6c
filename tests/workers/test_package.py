"""The Python package as a user builds it. This needs a package index."""

import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parents[2] / "clients/python"


@pytest.mark.slow
def test_a_wheel_from_the_source_archive_works_with_the_oldest_libraries(built, tmp_path):
    def run(*module):
        subprocess.run([tmp_path / "venv/bin/python", "-m", *module], check=True)

    declared = tomllib.loads((PACKAGE / "pyproject.toml").read_text())["project"]["dependencies"]
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "venv"], check=True)
    run("pip", "install", "build", f"pytest=={pytest.__version__}", *(each.replace(">=", "==") for each in declared))
    run("build", "--outdir", tmp_path, PACKAGE)
    run("pip", "install", "--no-index", *tmp_path.glob("*.whl"))
    run("pytest", PACKAGE / "tests")
    scenarios = [Path(__file__).with_name(f"test_{name}.py") for name in ("connecting", "failover", "pool_api", "security")]
    run("pytest", *scenarios, "-k", "python", f"--quorate={built('quorate')}")
