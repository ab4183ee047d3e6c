"""Moves the rounds of a run into benches/results/milvus.json, and prints them as tables for docs/benchmarks.md."""

import argparse
import json
import statistics
from pathlib import Path
from typing import Any

RECORDS = Path(__file__).parents[1] / "results" / "milvus.json"
STORES = {"proxy": "Quorate with the proxy", "quorate": "Quorate", "etcd": "etcd"}
MEASURES = {
    "search Strong": "The longest time without a Strong search",
    "insert": "The longest time without an insert",
    "takeover_s": "Until the standby held the key",
    "reload_s": "The reload that Milvus logged",
}

Record = dict[str, Any]


def read(file: Path) -> list[Record]:
    return [json.loads(line) for line in file.read_text().splitlines()]


def row_of(one: Record) -> tuple[int, str, int]:
    return one["ttl"], one["fault"], one.get("collections", 0)


def merged(old: list[Record], run: list[Record]) -> list[Record]:
    """The run's rounds replace those of the same store, TTL, fault and number of collections."""
    for one in run:
        # The gaps of such a round are only lower bounds.
        if failed := one["fell"] or one.get("unrecovered"):
            raise ValueError(f"{one['store']} {one.get('fault', 'after its rounds')} failed: {', '.join(failed)}")
    rounds = [one for one in run if one["kind"] == "round"]
    for one in rounds:
        one["failures"] = {kind: sum(errors.values()) for kind, errors in one["failures"].items()}
    measured = {(one["store"], row_of(one)) for one in rounds}
    return [one for one in old if (one["store"], row_of(one)) not in measured] + rounds


def spread(values: list[float]) -> str:
    """The median, and for several rounds their range."""
    if not values:
        return ""
    median, low, high = (f"{value:.{2 if value < 10 else 0}f}" for value in (statistics.median(values), min(values), max(values)))
    return f"{median} ({low} to {high})" if len(values) > 1 else median


def print_table(rounds: list[Record], field: str) -> None:
    rounds = [flat for one in rounds if field in (flat := one | one["gaps_s"])]
    if not rounds:
        return
    stores = [store for store in STORES if any(one["store"] == store for one in rounds)]
    print(f"{MEASURES[field]}, in seconds:\n\n| Fault | TTL | Added collections | {' | '.join(STORES[store] for store in stores)} |")
    print(f"|---|{'---:|' * (2 + len(stores))}")
    for row in dict.fromkeys(map(row_of, rounds)):
        ttl, fault, collections = row
        cells = [spread([one[field] for one in rounds if (one["store"], row_of(one)) == (store, row)]) for store in stores]
        print(f"| `{fault}` | {ttl} | {collections:,} | {' | '.join(cells)} |")
    print()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", type=Path, nargs="*", help="files that bench.py --json wrote; without any, all records are printed")
    parser.add_argument("--records", type=Path, default=RECORDS, help="the file to update")
    options = parser.parse_args()
    try:
        run = [one for file in options.run for one in read(file)]
        records = merged(read(options.records) if options.records.exists() else [], run)
    except (OSError, ValueError) as error:
        parser.error(f"nothing was recorded: {error}")
    options.records.write_text("".join(json.dumps(one) + "\n" for one in records))
    ttls = {one["ttl"] for one in run or records}
    for field in MEASURES:
        print_table([one for one in records if one["ttl"] in ttls], field)


if __name__ == "__main__":
    main()
