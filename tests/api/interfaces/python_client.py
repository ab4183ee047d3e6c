"""Compares the Python package's `__all__`, and the classes that its signatures name, with griffe."""

from collections.abc import Iterator
from pathlib import Path

import griffe

Definition = griffe.Object | griffe.Alias


def breaks(old: Path, new: Path) -> list[str]:
    found: set[str] = set()
    package, successor = _load(old), _load(new)
    # The list grows while it is read.
    pairs = [(package, successor)]
    for before, after in pairs:
        for breakage in griffe.find_breaking_changes(before, after):
            # To griffe, the right side of `self.a = b` is a value too.
            if breakage.kind != griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE:
                found.add(f"{breakage.obj.path}: {breakage.kind.value}")
        for name, member in before.all_members.items():
            if not member.is_public or name not in after.all_members:
                continue
            current = after.all_members[name]
            if not current.is_public:
                found.add(f"{member.path}: no longer exported")
            for label in (member.labels ^ current.labels) & {"async", "classmethod", "staticmethod"}:
                found.add(f"{member.path}: `{label}` was added or removed")
            named, still_named = dict(_classes(member)), dict(_classes(current))
            for place in named.keys() & still_named.keys():
                if all(named[place].path != seen.path for seen, _ in pairs):
                    pairs.append((named[place], still_named[place]))
    return sorted(found)


def _load(directory: Path) -> Definition:
    package = griffe.load(directory.name, search_paths=[directory.parent], try_relative_path=False, allow_inspection=False)
    for module in package.modules.values():
        module.public = module.name in (package.exports or [])
    return package


def _classes(member: Definition) -> Iterator[tuple[str, Definition]]:
    """The package's classes that the member is or names, each with its place in the signature."""
    target = member.final_target if isinstance(member, griffe.Alias) else member
    annotations = {}
    if isinstance(target, griffe.Class):
        yield "class", target
    elif isinstance(target, griffe.Attribute):
        annotations = {"type": target.annotation}
    elif isinstance(target, griffe.Function):
        annotations = {each.name: each.annotation for each in target.parameters} | {"return": target.returns}
    for place, annotation in annotations.items():
        if isinstance(annotation, griffe.Expr) and not place.startswith("_"):
            paths = [part.canonical_path for part in annotation.iterate(flat=True) if isinstance(part, griffe.ExprName)]
            # A type parameter has a path such as `function[T]`, but is no member.
            paths = [path for path in paths if "[" not in path]
            own = [target.modules_collection[path] for path in paths if path.startswith(f"{target.package.name}.")]
            yield from ((f"{place} {index}", each) for index, each in enumerate(own) if each.is_class)
