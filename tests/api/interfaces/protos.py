"""Compares the public protos by their descriptors. Names and files count too, because generated code has them."""

import subprocess
from collections.abc import Iterable
from pathlib import Path

from contract import Contract, Item, compare
from google.protobuf import descriptor_pb2 as pb

# No client uses these. Golden files and the upgrade test cover them.
INTERNAL = ("quorate/format/", "quorate/peer/")


def breaks(old: Path, new: Path) -> list[str]:
    return compare(read(old), read(new))


def read(directory: Path) -> Contract:
    names = (str(path.relative_to(directory)) for path in directory.rglob("*.proto"))
    command = ["protoc", "-o/dev/stdout", *(name for name in names if not name.startswith(INTERNAL))]
    contract = Contract(Item)
    for file in pb.FileDescriptorSet.FromString(subprocess.check_output(command, cwd=directory)).file:
        scope = f"{file.name}: {file.package}"
        contract[file.name].offers = {f"option {option.name} = {value}" for option, value in file.options.ListFields()}
        _add_types(contract, scope, file.message_type, file.enum_type)
        for service in file.service:
            contract[f"{scope}.{service.name}"].offers = set(map(_method, service.method))
    return contract


def _add_types(contract: Contract, scope: str, messages: Iterable[pb.DescriptorProto], enums: Iterable[pb.EnumDescriptorProto]) -> None:
    for enum in enums:
        contract[f"{scope}.{enum.name}"].offers = {f"{value.name} = {value.number}" for value in enum.value}
    for message in messages:
        name = f"{scope}.{message.name}"
        contract[name].offers = {_field(message, field) for field in message.field}
        _add_types(contract, name, message.nested_type, message.enum_type)


def _field(message: pb.DescriptorProto, field: pb.FieldDescriptorProto) -> str:
    kind = field.type_name or field.Type.Name(field.type).removeprefix("TYPE_").lower()
    if field.proto3_optional:
        kind = f"optional {kind}"
    elif field.HasField("oneof_index"):
        kind = f"oneof {message.oneof_decl[field.oneof_index].name}: {kind}"
    elif field.label == field.LABEL_REPEATED:
        kind = f"repeated {kind}"
    return f"{kind} {field.name} = {field.number} (JSON: {field.json_name})"


def _method(method: pb.MethodDescriptorProto) -> str:
    request = "stream " * method.client_streaming + method.input_type
    response = "stream " * method.server_streaming + method.output_type
    return f"rpc {method.name}({request}) returns ({response})"
