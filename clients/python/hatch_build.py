"""Generates the gRPC code and its type stubs when the package is built."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

# Generated code refuses to load on libraries older than its generator, and old generators do not install on new Pythons.
# The generator is pinned, and its code is tested with the oldest libraries that the package declares.
VERSION_CHECKS = {
    "*_pb2.py": [
        r"^from google.protobuf import runtime_version .*\n",
        r"^_runtime_version.ValidateProtobufRuntimeVersion\([^)]*\)\n",
    ],
    "*_pb2_grpc.py": [r"^if _version_not_supported:\n(    .*\n)+"],
}


def remove_version_checks(directory: Path) -> None:
    for files, checks in VERSION_CHECKS.items():
        for file in directory.rglob(files):
            code = file.read_text("utf-8")
            for check in checks:
                code = re.sub(check, "", code, flags=re.MULTILINE)
            file.write_text(code, "utf-8")


class GenerateProtos(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._output = tempfile.TemporaryDirectory()
        output = Path(self._output.name)
        for directory, package in self.config["protos"].items():
            # A source archive has its own copy of the protos.
            include = Path(self.root, "proto" if Path(self.root, "proto", package).is_dir() else directory)
            if self.target_name == "sdist":
                build_data["force_include"][str(include / package)] = f"proto/{package}"
                continue
            files = sorted((include / package).glob("*.proto"))
            outputs = [f"--{plugin}_out={output}" for plugin in ("python", "grpc_python", "mypy", "mypy_grpc")]
            subprocess.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{include}", *outputs, *files], check=True)
            top = Path(package).parts[0]
            remove_version_checks(output / top)
            for path, _, _ in os.walk(output / top):
                Path(path, "__init__.py").touch()
            (output / top / "py.typed").touch()
            build_data["force_include"][str(output / top)] = top

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._output.cleanup()
