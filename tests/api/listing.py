"""Lists the items that the documentation of some crates shows, including what they re-export."""

from collections.abc import Iterator
from itertools import filterfalse
from typing import TypedDict

from rustdoc import Json
from signatures import REFERENCE, Crates, Scope, tagged

# From a name such as `fn len` to its signature. Each member is something that a program may rely on, so only a
# removed or changed member is a break. An exhaustive type has a member that lists all its fields or variants.
Members = dict[str, str]

# Stable Rust cannot name these.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone"}


class Listing(TypedDict):
    roots: list[str]
    # Modules, types and traits, by the path of their definition.
    items: dict[str, Members]
    # Trait implementations with their associated types, by their header.
    impls: dict[str, Members]


def documented(crates: Crates, roots: list[str]) -> Listing:
    exported = _exported(crates, roots)
    items = {path: _members(*crates.find_reference(path), exported) for path in exported}
    impls = dict(_trait_impls(crates, exported))
    # A signature can name a type that has no page, and so promises no members.
    items |= {path: {} for path in _references(items | impls) - exported}
    return {"roots": roots, "items": items, "impls": impls}


def _references(owners: dict[str, Members]) -> set[str]:
    return {path for members in owners.values() for text in members.values() for path in REFERENCE.findall(text)}


def _exported(crates: Crates, roots: list[str]) -> set[str]:
    """The items that have a name in a public module."""
    exported, modules = set(roots), list(roots)
    for module in modules:
        for name, text in _module(*crates.find(module, "module")).items():
            reference = REFERENCE.match(text)
            if reference and name.startswith(("mod ", "type ")) and reference[1] not in exported:
                exported.add(reference[1])
                if name.startswith("mod "):
                    modules.append(reference[1])
    return exported


def _members(scope: Scope, item: Json, exported: set[str]) -> Members:
    kind, content = tagged(item["inner"])
    if kind == "module":
        return _module(scope, item)
    inner = scope.enter(content["generics"])
    lifetimes = sum("lifetime" in parameter["kind"] for parameter in content["generics"]["params"])
    members = {"declaration": kind + " '_" * lifetimes + inner.generics(content["generics"])}
    if kind == "trait":
        return members | _trait(inner, content, exported)
    if kind == "struct":
        members |= _fields(inner, item)
    else:
        members |= _variants(inner, item)
    for impl in (scope.item(impl_id)["inner"]["impl"] for impl_id in content["impls"]):
        if impl["trait"] is None:
            inner = _impl_scope(scope, impl)
            bounds = inner.generics(impl["generics"])
            for member in filter(_is_shown, map(scope.item, impl["items"])):
                for name, text in _value(inner, member, member["name"]).items():
                    text = f"impl{bounds} {text}" if bounds else text
                    # `impl A<u8>` and `impl A<u16>` can have methods of the same name.
                    members[name] = f"{members[name]}; {text}" if name in members else text
    return members


def _module(scope: Scope, module: Json) -> Members:
    members: Members = {}
    for item in filter(_is_shown, map(scope.item, module["inner"]["module"]["items"])):
        kind, content = tagged(item["inner"])
        if kind != "use":
            members |= _export(scope, item, item["name"])
            continue
        path, kind, is_ours = scope.locate(content["id"])
        if not is_ours:
            members[f"use {content['name']}"] = path + "::*" * content["is_glob"]
        elif content["is_glob"]:
            members = _module(*scope.crates.find(path, kind)) | members
        else:
            members |= _export(*scope.crates.find(path, kind), content["name"])
    return members


def _export(scope: Scope, item: Json, name: str) -> Members:
    kind, content = tagged(item["inner"])
    if kind == "module":
        return {f"mod {name}": f"{{{scope.locate(item['id'])[0]}}}"}
    if kind not in ("struct", "enum", "trait", "type_alias"):
        return _value(scope, item, name)
    scope = scope.enter(content["generics"])
    if kind == "type_alias":
        return {f"type {name}": scope.type(content["type"])}
    parameters = f"<{', '.join(scope.parameters.values())}>" if scope.parameters else ""
    members = {f"type {name}": f"{{{scope.locate(item['id'])[0]}}}{parameters}"}
    # A type alias does not provide the constructor of a tuple or unit struct.
    if kind == "struct" and tagged(content["kind"])[0] != "plain" and "all fields" in _fields(scope, item):
        members[f"constructor {name}"] = ""
    return members


def _value(scope: Scope, item: Json, name: str) -> Members:
    kind, content = tagged(item["inner"])
    match kind:
        case "function":
            constness = {f"const fn {name}": ""} if content["header"]["is_const"] else {}
            return {f"fn {name}": scope.function(content)} | constness
        case "constant" | "assoc_const":
            return {f"const {name}": scope.type(content["type"])}
        case "static":
            return {f"static {name}": scope.type(content["type"])}
        case "assoc_type":
            return {f"type {name}": " + ".join(scope.bounds(content["bounds"]))}
        case "macro":
            return {f"macro {name}": ""}
    raise ValueError(f"unsupported item: {kind} {name}")


def _fields(scope: Scope, item: Json) -> Members:
    """The fields of a struct or a variant."""
    kind, content = tagged(item["inner"])
    shape, layout = tagged(content["kind"])
    fields = [scope.item(field) for field in (layout["fields"] if isinstance(layout, dict) else layout or [])]
    public = [field for field in fields if kind == "variant" or _is_shown(field)]
    members = {f"field {field['name']}": scope.type(field["inner"]["struct_field"]) for field in public}
    if public == fields and "non_exhaustive" not in item["attrs"]:
        members["all fields"] = f"{shape}: {_names(fields)}"
    return members


def _variants(scope: Scope, item: Json) -> Members:
    variants = [scope.item(variant) for variant in item["inner"]["enum"]["variants"]]
    members = {}
    for variant in filterfalse(_is_hidden, variants):
        name = f"variant {variant['name']}"
        discriminant = variant["inner"]["variant"]["discriminant"]
        members[name] = discriminant["value"] if discriminant else ""
        members |= {f"{name}, {key}": text for key, text in _fields(scope, variant).items()}
    if "non_exhaustive" not in item["attrs"]:
        members["all variants"] = _names(variants)
    return members


def _trait(scope: Scope, trait: Json, exported: set[str]) -> Members:
    members = {"supertraits": " + ".join(scope.bounds(trait["bounds"]))}
    if trait["is_dyn_compatible"]:
        members["dyn compatibility"] = ""
    required = []
    for item in map(scope.item, trait["items"]):
        members |= _value(scope, item, item["name"])
        kind, content = tagged(item["inner"])
        if not content[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]:
            required.append(item)
    is_sealed = not exported.issuperset(REFERENCE.findall(members["supertraits"]))
    if not is_sealed:
        members["required items"] = _names(required) + ", unsafe" * trait["is_unsafe"]
    return members


def _trait_impls(crates: Crates, exported: set[str]) -> Iterator[tuple[str, Members]]:
    """The impls whose headers name only exported items. By the orphan rule, they are in those items' crates."""
    for name in {path.split("::")[0] for path in exported}:
        crate = crates.loaded[name]
        for item in crate["index"].values():
            impl = item["inner"].get("impl")
            if not impl or not impl["trait"] or impl["blanket_impl"] or impl["is_negative"]:
                continue
            scope = _impl_scope(Scope(crates, crate), impl)
            trait = scope.path(impl["trait"])
            header = f"{scope.parameters['Self']}: impl{scope.generics(impl['generics'])} {trait}"
            references = set(REFERENCE.findall(header))
            if references and references <= exported and trait.split("::")[-1] not in UNSTABLE_TRAITS:
                types = [member for member in map(scope.item, impl["items"]) if "assoc_type" in member["inner"]]
                yield header, {f"type {t['name']}": scope.type(t["inner"]["assoc_type"]["type"]) for t in types}


def _impl_scope(scope: Scope, impl: Json) -> Scope:
    scope = scope.enter(impl["generics"])
    scope.parameters["Self"] = scope.type(impl["for"])
    return scope


def _is_shown(item: Json) -> bool:
    return bool(item["visibility"] == "public") and not _is_hidden(item)


def _is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"] or item["deprecation"] is not None


def _names(items: list[Json]) -> str:
    return ", ".join(sorted(item["name"] for item in items))
