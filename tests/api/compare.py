"""Finds what a release's listing has and the current one lacks.

Items are paired by the way in which a program reaches them, not by the path of their definition. So a type may move
to another crate or get a new name, as long as its exported names and its members stay.
"""

import re
from collections import deque

from listing import Listing, Members
from signatures import REFERENCE

# Such a function can replace an `async fn`.
BOXED_FUTURE = re.compile(
    r"^(fn.*) -> core::pin::Pin<alloc::boxed::Box<"
    r"dyn core::future::future::Future<Output = (.*)> \+ core::marker::Send>>$"
)


def breaks(old: Listing, new: Listing) -> dict[str, str]:
    """Maps the name of each break, such as `quorate::Table: fn new`, to its description."""
    found: dict[str, str] = {}
    successors = {root: root for root in old["roots"]}
    pending = deque(old["roots"])

    def pair(before: str, after: str) -> bool:
        if before.startswith("async "):
            after = BOXED_FUTURE.sub(r"async \1 -> \2", after)
        if REFERENCE.sub("{}", before) != REFERENCE.sub("{}", after):
            return False
        for path, successor in zip(REFERENCE.findall(before), REFERENCE.findall(after), strict=True):
            if path not in successors:
                successors[path] = successor
                pending.append(path)
            elif successors[path] != successor:
                return False
        return True

    def compare(owner: str, before: Members, after: Members) -> None:
        for name, text in sorted(before.items()):
            key = f"{_short(owner)}: {name}"
            if name not in after:
                # The fields of a removed variant need no report of their own.
                if "," not in name or name.split(",")[0] in after:
                    found[key] = "removed"
            elif name == "required items" and set(after[name].split(", ")) <= {"", *text.split(", ")}:
                continue
            elif not pair(text, after[name]):
                found[key] = f"was `{_short(text)}`, is `{_short(after[name])}`"

    impls = dict(sorted(old["impls"].items()))
    while pending:
        while pending:
            path = pending.popleft()
            compare(path, old["items"][path], new["items"][successors[path]])
        # An item stays unpaired only if every way to it has been reported.
        for header in [header for header in impls if successors.keys() >= set(REFERENCE.findall(header))]:
            types = impls.pop(header)
            current = REFERENCE.sub(lambda reference: f"{{{successors[reference[1]]}}}", header)
            if current in new["impls"]:
                compare(header, types, new["impls"][current])
            else:
                found[_short(header)] = "removed"
    return found


def unexpected(found: dict[str, str], known: list[str]) -> list[str]:
    """The breaks that are not known, and the known ones that no longer exist."""
    problems = [f"{name}: {description}" for name, description in sorted(found.items()) if name not in known]
    return problems + [f"{name}: not a break; remove it from the known breaks" for name in known if name not in found]


def _short(text: str) -> str:
    """Leaves only the crate and the name of each path."""
    return re.sub(r"\b(\w+)::(?:\w+::)+", r"\1::", REFERENCE.sub(r"\1", text))
