"""Formats rustdoc's types and signatures so that equivalent ones have the same text.

Our aliases are expanded, type parameters are numbered, and argument names and named lifetimes are left out.
A type or trait of our own crates is written as a reference, `{path}`, so that a comparison can follow it.
"""

import json
import re
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from rustdoc import Json

REFERENCE = re.compile(r"\{([\w:#]+)\}")


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of one of rustdoc's enums."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Crates:
    """The JSON of our own crates, each loaded at its first use."""

    def __init__(self, names: Collection[str], load: Callable[[str], Json]) -> None:
        self.names = names
        self.load = load
        self.loaded: dict[str, Json] = {}
        self.ids: dict[tuple[str, str], str] = {}

    def find(self, path: str, kind: str) -> tuple["Scope", Json]:
        name = path.split("::")[0]
        if name not in self.loaded:
            self.loaded[name] = self.load(name)
            for item_id, summary in self.loaded[name]["paths"].items():
                if summary["crate_id"] == 0:
                    self.ids["::".join(summary["path"]), summary["kind"]] = item_id
        scope = Scope(self, self.loaded[name])
        return scope, scope.item(self.ids[path, kind])

    def find_reference(self, path: str) -> tuple["Scope", Json]:
        self.find(path.split("::")[0], "module")
        (kind,) = (kind for kind in ("module", "struct", "enum", "trait") if (path, kind) in self.ids)
        return self.find(path, kind)


@dataclass
class Scope:
    """A place in one crate, with the meaning of the type parameters there."""

    crates: Crates
    crate: Json
    parameters: dict[str, str] = field(default_factory=dict)

    def item(self, item_id: int | str) -> Json:
        return self.crate["index"][str(item_id)]

    def locate(self, item_id: int) -> tuple[str, str, bool]:
        """The path of an item's definition, its kind, and whether it is ours."""
        # A type that is defined inside a method has no path, and no program can reach it.
        summary = self.crate["paths"].get(str(item_id))
        if summary is None:
            return f"local#{item_id}", "struct", True
        return "::".join(summary["path"]), summary["kind"], summary["path"][0] in self.crates.names

    def enter(self, generics: Json) -> "Scope":
        numbered = enumerate(_declared(generics), len(self.parameters))
        names = {parameter["name"]: f"T{number}" for number, parameter in numbered}
        return Scope(self.crates, self.crate, self.parameters | names)

    def generics(self, generics: Json) -> str:
        """The parameters and their bounds, whether those are inline or in a `where` clause."""
        names: list[str] = []
        bounds: list[str] = []
        for parameter in _declared(generics):
            name = self.parameters[parameter["name"]]
            kind, content = tagged(parameter["kind"])
            if kind == "const":
                names.append(f"const {name}: {self.type(content['type'])}")
            else:
                names.append(f"{name} = {self.type(content['default'])}" if content["default"] else name)
                bounds += [f"{name}: {bound}" for bound in self.bounds(content["bounds"])]
        for kind, content in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                bounds += [f"{self.type(content['type'])}: {bound}" for bound in self.bounds(content["bounds"])]
        return _angled(names + sorted(set(bounds)))

    def bounds(self, bounds: Json) -> list[str]:
        texts = []
        for kind, content in map(tagged, bounds):
            if kind == "trait_bound":
                texts.append("?" * (content["modifier"] == "maybe") + self.path(content["trait"]))
            elif kind == "use":
                texts.append(f"use<{sum('lifetime' in captured for captured in content)}>")
            elif content == "'static":
                texts.append(content)
        return sorted(texts)

    def function(self, function: Json) -> str:
        generics = function.get("generics", {"params": [], "where_predicates": []})
        scope, signature = self.enter(generics), function["sig"]
        prefix = "".join(f"{word} " for word in ("async", "unsafe") if function["header"][f"is_{word}"])
        inputs = ", ".join("self: " * (name == "self") + scope.type(value) for name, value in signature["inputs"])
        # Capturing every lifetime is the default.
        output = scope.type(signature["output"]).replace(f" + use<{_count_lifetimes(signature['inputs'])}>", "")
        return f"{prefix}fn{scope.generics(generics)}({inputs}) -> {output}"

    def type(self, value: Json) -> str:
        if value is None:
            return "()"
        kind, content = tagged(value)
        match kind:
            case "primitive":
                return str(content)
            case "generic":
                return self.parameters.get(content, str(content))
            case "resolved_path":
                return self.path(content)
            case "tuple":
                return f"({', '.join(map(self.type, content))})"
            case "slice":
                return f"[{self.type(content)}]"
            case "array":
                return f"[{self.type(content['type'])}; {content['len']}]"
            case "borrowed_ref" | "raw_pointer":
                sign = "*" if kind == "raw_pointer" else "&'static " if content["lifetime"] == "'static" else "&"
                return sign + "mut " * bool(content["is_mutable"]) + self.type(content["type"])
            case "impl_trait":
                return "impl " + " + ".join(self.bounds(content))
            case "dyn_trait":
                return "dyn " + " + ".join(sorted(self.path(bound["trait"]) for bound in content["traits"]))
            case "function_pointer":
                return self.function(content)
            case "qualified_path":
                return f"{self.type(content['self_type'])}::{content['name']}"
        raise ValueError(f"unsupported type: {value}")

    def path(self, value: Json) -> str:
        path, kind, is_ours = self.locate(value["id"])
        arguments = self._arguments(value["args"])
        if is_ours and kind == "type_alias":
            scope, item = self.crates.find(path, kind)
            alias = item["inner"]["type_alias"]
            given = (argument for argument in arguments if argument != "'static")
            for parameter in _declared(alias["generics"]):
                argument = next(given, None) or scope.type(parameter["kind"]["type"]["default"])
                scope.parameters[parameter["name"]] = argument
            return scope.type(alias["type"])
        return (f"{{{path}}}" if is_ours else path) + _angled(arguments)

    def _arguments(self, arguments: Json) -> list[str]:
        if arguments is None:
            return []
        form, content = tagged(arguments)
        if form == "parenthesized":
            return [self.type({"tuple": content["inputs"]}), self.type(content["output"])]
        texts = []
        for kind, argument in map(tagged, content["args"]):
            if kind == "type":
                texts.append(self.type(argument))
            elif kind == "const":
                texts.append(argument["expr"])
            elif argument == "'static":
                texts.append(argument)
        for constraint in content["constraints"]:
            kind, binding = tagged(constraint["binding"])
            text = self.type(binding["type"]) if kind == "equality" else self.type({"impl_trait": binding})
            texts.append(f"{constraint['name']} = {text}")
        return texts


def _declared(generics: Json) -> list[Json]:
    """The type and const parameters that a caller can specify."""
    return [
        parameter
        for parameter in generics["params"]
        if "lifetime" not in parameter["kind"] and not parameter["kind"].get("type", {}).get("is_synthetic")
    ]


def _count_lifetimes(inputs: Json) -> int:
    names = re.findall(r'"lifetime": "?(null|\'\w+)', json.dumps(inputs))
    elided = [name for name in names if name in ("null", "'_")]
    return len(elided) + len(set(names) - {*elided, "'static"})


def _angled(texts: list[str]) -> str:
    return f"<{', '.join(texts)}>" if texts else ""
