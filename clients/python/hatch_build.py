"""Generates the gRPC code and its type stubs when the package is built."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class GenerateProtos(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._output = tempfile.TemporaryDirectory()
        output = Path(self._output.name)
        for directory, package in self.config["protos"].items():
            include = Path(self.root, directory)
            files = sorted((include / package).glob("*.proto"))
            outputs = [f"--{plugin}_out={output}" for plugin in ("python", "grpc_python", "mypy", "mypy_grpc")]
            subprocess.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{include}", *outputs, *files], check=True)
            top = Path(package).parts[0]
            for path, _, _ in os.walk(output / top):
                Path(path, "__init__.py").touch()
            (output / top / "py.typed").touch()
            build_data["force_include"][str(output / top)] = top

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._output.cleanup()
