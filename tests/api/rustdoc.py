"""Runs rustdoc on the workspace's libraries, with the metadata that a `cargo clippy` or `cargo check` has left.

`cargo doc` would compile the dependencies again, because it selects other features than `--all-targets` does.
"""

import json
import os
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

Json = Any

FORMAT_VERSION = 61
# A visible signature can name a private or hidden item, such as a type alias.
JSON_FLAGS = [
    "-Zunstable-options",
    "--output-format=json",
    "--document-private-items",
    "--document-hidden-items",
    "--cap-lints=allow",
]


def read_json(path: Path) -> Json:
    crate = json.loads(path.read_bytes())
    if crate["format_version"] != FORMAT_VERSION:
        raise SystemExit(
            f"rustdoc wrote format {crate['format_version']}, but tests/api reads {FORMAT_VERSION}; "
            "use the toolchain of rust-toolchain.toml, or update tests/api"
        )
    return crate


class Build:
    """A finished build of the workspace in the current directory, as cargo's JSON messages describe it."""

    def __init__(self, messages: Iterable[str]) -> None:
        self.artifacts: dict[str, Json] = {}
        self.out_dirs: dict[str, str] = {}
        succeeded = False
        for message in map(json.loads, messages):
            if message["reason"] == "build-finished":
                succeeded = message["success"]
            elif message["reason"] == "build-script-executed":
                self.out_dirs[message["package_id"]] = message["out_dir"]
            elif message["reason"] == "compiler-artifact" and _is_library(message):
                self.artifacts[message["package_id"]] = message
        if not succeeded:
            raise SystemExit("standard input must be the JSON messages of a successful `cargo clippy`")
        command = ["cargo", "metadata", "--format-version=1", "--locked", "--all-features"]
        metadata = json.loads(subprocess.check_output([*command, "--filter-platform=host-tuple"]))
        self.output = Path(metadata["target_directory"]) / "api"
        self.dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
        self.versions = {package["id"]: package["version"] for package in metadata["packages"]}
        self.members = {
            self.artifacts[package]["target"]["name"]: package
            for package in metadata["workspace_members"]
            if package in self.artifacts
        }

    def json(self, crate: str) -> Json:
        """rustdoc's JSON of the crate. It is reused until cargo compiles the crate again."""
        library = self._library(self.members[crate])
        path = self.output / library.stem / f"{crate}.json"
        if not path.exists() or path.stat().st_mtime <= library.stat().st_mtime:
            # An interrupted run must not leave a file that looks current.
            self._rustdoc(crate, [*JSON_FLAGS, f"--out-dir={path.parent / 'new'}"], RUSTC_BOOTSTRAP="1")
            (path.parent / "new" / path.name).replace(path)
        return read_json(path)

    def html(self, crate: str) -> None:
        """Builds the crate's documentation, and exits on a warning."""
        self._rustdoc(crate, ["-Dwarnings", f"--out-dir={self.output / 'doc'}"])

    def _library(self, package: str) -> Path:
        return Path(self.artifacts[package]["filenames"][0])

    def _rustdoc(self, crate: str, flags: list[str], **variables: str) -> None:
        package = self.members[crate]
        artifact = self.artifacts[package]
        command = ["rustdoc", artifact["target"]["src_path"], "--crate-type=lib", f"--crate-name={crate}", *flags]
        command.append(f"--edition={artifact['target']['edition']}")
        # Cargo gives each library a directory of its own.
        command += [f"-Ldependency={self._library(other).parent}" for other in self.artifacts]
        command += [f'--cfg=feature="{feature}"' for feature in artifact["features"]]
        for dependency in self.dependencies[package]:
            if dependency["pkg"] in self.artifacts and any(use["kind"] is None for use in dependency["dep_kinds"]):
                command.append(f"--extern={dependency['name']}={self._library(dependency['pkg'])}")
        variables |= {
            "CARGO_MANIFEST_DIR": str(Path(artifact["manifest_path"]).parent),
            "CARGO_PKG_VERSION": self.versions[package],
            "CARGO_PKG_VERSION_MAJOR": self.versions[package].split(".")[0],
            "CARGO_PKG_VERSION_MINOR": self.versions[package].split(".")[1],
            "OUT_DIR": self.out_dirs.get(package, ""),
        }
        if subprocess.run(command, env=os.environ | variables, check=False).returncode != 0:
            raise SystemExit(f"rustdoc failed on {crate}")


def _is_library(artifact: Json) -> bool:
    kinds = set(artifact["target"]["kind"])
    # A library that has an rlib was compiled for a build script or a macro.
    is_checked = all(name.endswith(".rmeta") for name in artifact["filenames"])
    return not artifact["profile"]["test"] and ("proc-macro" in kinds or (bool(kinds & {"lib", "rlib"}) and is_checked))
