"""The form in which protos, commands and chart values are compared."""

from collections import defaultdict
from dataclasses import dataclass, field


@dataclass
class Item:
    """A message, a command or the like. A later release may offer more and require less."""

    offers: set[str] = field(default_factory=set)
    requires: set[str] = field(default_factory=set)


Contract = defaultdict[str, Item]


def compare(old: Contract, new: Contract) -> list[str]:
    if not old:
        raise ValueError("found nothing to compare in the release's files")
    found = []
    for name, item in old.items():
        if name not in new:
            found.append(f"{name}: removed")
            continue
        found += [f"{name}: no longer has {offer}" for offer in item.offers - new[name].offers]
        found += [f"{name}: now requires {requirement}" for requirement in new[name].requires - item.requires]
    return sorted(found)
