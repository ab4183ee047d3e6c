"""Compares the Helm chart's values by their schema: names, types, choices and which ones are required."""

import json
from pathlib import Path
from typing import Any

from contract import Contract, Item, compare


def breaks(old: Path, new: Path) -> list[str]:
    return compare(read(old), read(new))


def read(path: Path) -> Contract:
    root, contract = json.loads(path.read_text()), Contract(Item)

    def add(name: str, schema: dict[str, Any]) -> None:
        if "$ref" in schema:
            schema = root["definitions"][schema["$ref"].removeprefix("#/definitions/")]
        types = schema.get("type", [])
        offers = {f"the type {kind}" for kind in ([types] if isinstance(types, str) else types)}
        offers |= {f"the choice {choice!r}" for choice in schema.get("enum", [])}
        contract[name] = Item(offers, set(schema.get("required", [])))
        if "enum" in schema:
            contract[name].requires.add("one of several choices")
        for key, child in schema.get("properties", {}).items():
            add(f"{name}.{key}", child)
        for key in ("items", "additionalProperties"):
            if isinstance(schema.get(key), dict):
                add(f"{name}.*", schema[key])

    add("values", root)
    return contract
