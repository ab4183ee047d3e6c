"""Moves the rounds of a run into benches/milvus.json, and prints that file as a table for docs/benchmarks.md."""

import argparse
import json
import statistics
from pathlib import Path
from typing import Any

RECORDS = Path(__file__).parents[1] / "milvus.json"
STORES = ("proxy", "quorate", "etcd")

Record = dict[str, Any]


def read(file: Path) -> list[Record]:
    return [json.loads(line) for line in file.read_text().splitlines()]


def merged(old: list[Record], run: list[Record]) -> list[Record]:
    """The run's rounds replace those of the same store and fault."""
    for one in run:
        # The gaps of such a round are only lower bounds.
        if failed := one["fell"] or one.get("unrecovered"):
            raise ValueError(f"{one['store']} {one.get('fault', 'after its rounds')} failed: {', '.join(failed)}")
    rounds = [one for one in run if one["kind"] == "round"]
    for one in rounds:
        one["failures"] = {kind: sum(errors.values()) for kind, errors in one["failures"].items()}
    measured = {(one["store"], one["fault"]) for one in rounds}
    return [one for one in old if (one["store"], one["fault"]) not in measured] + rounds


def median(seconds: list[float]) -> str:
    value = statistics.median(seconds)
    return f"{value:.2f}" if value < 10 else f"{value:.0f}"


def cell(rounds: list[Record]) -> str:
    if not rounds:
        return ""
    gaps = " / ".join(median([one["gaps_s"][kind] for one in rounds]) for kind in ("search Strong", "insert"))
    takeovers = [one["takeover_s"] for one in rounds if "takeover_s" in one]
    return f"{gaps} ({median(takeovers)})" if takeovers else gaps


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", type=Path, nargs="*", help="files that bench.py --json wrote")
    try:
        records = merged(read(RECORDS), [one for file in parser.parse_args().run for one in read(file)])
    except (OSError, ValueError) as error:
        parser.error(f"nothing was recorded: {error}")
    RECORDS.write_text("".join(json.dumps(one) + "\n" for one in records))
    print(f"Strong search / insert (takeover), in seconds, for: {', '.join(STORES)}")
    for fault in dict.fromkeys(one["fault"] for one in records):
        cells = [cell([one for one in records if (one["store"], one["fault"]) == (store, fault)]) for store in STORES]
        print(f"| `{fault}` | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
