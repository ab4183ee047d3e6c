"""Compares commands, flags and settings by docs/reference, which a test of the CLI keeps equal to their definitions."""

import re
from pathlib import Path

from contract import Contract, Item, compare

CODE = re.compile(r"`([^`]+)`")
# The first cell of a table's row, and the other cells.
ROW = re.compile(r"^\| (`.*?) \|(.*)$", re.MULTILINE)


def breaks(old: Path, new: Path) -> list[str]:
    return compare(read(old), read(new))


def read(directory: Path) -> Contract:
    contract = Contract(Item)
    settings = _sections(directory / "configuration.md")["Settings"]
    contract["settings"].offers = {name for names, _ in ROW.findall(settings) for name in CODE.findall(names)}
    sections = _sections(directory / "cli.md")
    for title, text in sections.items():
        if not title.startswith("quorate "):
            continue
        if "(#connection-flags)" in text:
            text += sections["Connection flags"]
        usage = text.split(f"```text\n{title}")[1].splitlines()[0]
        contract[title] = Item(_arguments(text), _required(usage))
        if "(configuration.md#settings)" in text:
            contract[title].offers.add("the settings as flags")
    return contract


def _sections(page: Path) -> dict[str, str]:
    parts = re.split(r"^##+ (.*)$", page.read_text(), flags=re.MULTILINE)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def _arguments(section: str) -> set[str]:
    """Leaves out placeholders such as <FILE>, on which no script depends."""
    offers, position = set(), 0
    for cell, description in ROW.findall(section):
        first, *aliases = CODE.findall(cell)
        if first.startswith("-"):
            flag, _, placeholder = first.partition(" ")
            names = [f"{name} VALUE" if placeholder else name for name in (flag, *aliases)]
        else:
            position += 1
            names = [f"argument {position}"]
        details = ["repeated"] if first.endswith("...") else []
        for label, words in re.findall(r"(Values|Environment): ((?:`[^`]+`(?:, )?)+)", description):
            details += [f"{label.lower()}: {word}" for word in CODE.findall(words)]
        offers |= {*names, *(f"{name} ({detail})" for name in names for detail in details)}
    return offers


def _required(usage: str) -> set[str]:
    """For `[OPTIONS] --to <WORKER> <NAME> [ID]`, this is `--to` and one argument."""
    usage = re.sub(r"\[-- .*\]", "", usage)
    usage = re.sub(r"(--[\w-]+) <[^<>]*>", r"\1", usage)
    required, position = set(), 0
    for word in usage.split():
        if word.startswith("<--"):
            required.add("one of several flags")
        elif word.startswith("<"):
            position += 1
            required.add(f"argument {position}")
        elif word.startswith("-"):
            required.add(word)
    return required
