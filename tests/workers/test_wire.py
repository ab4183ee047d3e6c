"""The clients' excerpts of the protos must agree with the originals."""

import subprocess
import sys
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet

TOP = Path(__file__).parents[2]


def definitions(include, files, output):
    command = [sys.executable, "-m", "grpc_tools.protoc", f"-I{include}", f"-o{output}", *files]
    subprocess.run(command, check=True)
    found = set()
    for file in FileDescriptorSet.FromString(output.read_bytes()).file:
        for message in file.message_type:
            found |= {(message.name, field.name, field.number, field.type, field.label) for field in message.field}
            found |= {(message.name, value.name, value.number) for enum in message.enum_type for value in enum.value}
    return found


@pytest.mark.parametrize("directory", ["go/internal/wire", "python/proto/quorate_login"])
def test_every_field_of_an_excerpt_is_in_the_original(directory, tmp_path):
    files = [*TOP.glob("proto/quorate/v1/*.proto"), TOP / "proto/etcd/rpc.proto"]
    originals = definitions(TOP / "proto", files, tmp_path / "originals")
    directory = TOP / "clients" / directory
    excerpt = definitions(f"quorate/goclient={directory}", directory.glob("*.proto"), tmp_path / "excerpt")
    assert excerpt and not excerpt - originals
