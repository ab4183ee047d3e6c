#!/usr/bin/env python3
"""Draws docs/benchmarks.svg from the JSON records in this directory.

The chart has an opaque background, light or dark as the viewer prefers, so it is readable on any page.
"""

import argparse
import json
import statistics
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from html import escape
from pathlib import Path
from typing import Any

BENCHES = Path(__file__).resolve().parent
CHART = BENCHES.parent / "docs" / "benchmarks.svg"

CLIENTS = 256

WIDTH = 760
MARGIN = 20
BAR_LEFT = 270
BAR_WIDTH_MAX = 390
BAR_HEIGHT = 15
ROW_HEIGHT = 21
TITLE_HEIGHT = 28
PANEL_GAP = 16

STYLE = """
text { font: 13px system-ui, "DejaVu Sans", sans-serif; fill: #1f2328 }
.title { font-size: 14px; font-weight: 600 }
.card { fill: #ffffff; stroke: #d0d7de }
.quorate { fill: #0969da }
.etcd { fill: #8c959f }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 }
  .card { fill: #0d1117; stroke: #30363d }
  .quorate { fill: #4493f8 }
  .etcd { fill: #6e7681 }
}
"""

Record = dict[str, Any]


@dataclass(frozen=True)
class Bar:
    """One measured value. `system` is `quorate` or `etcd` and selects the colour."""

    label: str
    system: str
    value: float


@dataclass(frozen=True)
class Panel:
    """Bars that share a unit and a linear scale."""

    title: str
    unit: str
    bars: list[Bar]


def matching(file: str, **fields: object) -> list[Record]:
    """Returns the records of a JSON Lines file that have these fields. There is at least one."""
    records: list[Record] = [json.loads(line) for line in (BENCHES / "results" / file).read_text().splitlines()]
    found = [record for record in records if all(record.get(name) == value for name, value in fields.items())]
    return found or sys.exit(f"benches/{file} has no record with {fields}")


def latest(file: str, **fields: object) -> Record:
    """Returns the last matching record. Benchmarks append, so that is the newest."""
    return matching(file, **fields)[-1]


def failover() -> Panel:
    """The median write gap after SIGKILL of the leader, all from the run that included etcd."""
    run = latest("results.json", system="etcd-100-1000", fault="kill")["at_unix_ms"]

    def gap(system: str) -> float:
        return float(latest("results.json", system=system, fault="kill", at_unix_ms=run)["gap_ms"]["p50"])

    return Panel(
        "Write outage when the leader is killed (lower is better)",
        " ms",
        [
            Bar("Quorate, own API and client", "quorate", gap("quorate")),
            Bar("etcd, default timeouts, polling client", "etcd", gap("etcd-100-1000")),
            Bar("etcd, 50 ms timeout, polling client", "etcd", gap("etcd-10-50")),
        ],
    )


def silent() -> Panel:
    """The median write gap after the leader is frozen."""
    labels = {
        "quorate": "Quorate, default timeouts",
        "quorate-tuned": "Quorate, {leader_silence_min_ms} ms shortest silence",
        "etcd": "etcd, default timeouts",
        "etcd-10-50": "etcd, 50 ms election timeout",
    }
    records = {record["system"]: record for record in matching("silent.json", fault="freeze")}
    bars = [
        Bar(label.format_map(record), system.partition("-")[0], record["p50_ms"])
        for system, label in labels.items()
        if (record := records.get(system))
    ]
    return Panel("Write outage when the leader freezes, with one HTTP client (lower is better)", " ms", bars)


def milvus() -> Panel:
    """The median gap between Strong searches after the root coordinator's host is powered off, at etcd's best recorded TTL."""
    stores = (("proxy", "quorate", "Quorate, fencing proxy"), ("quorate", "quorate", "Quorate, lease policy"), ("etcd", "etcd", "etcd"))
    rounds = [one for one in matching("milvus.json", kind="round", fault="off") if not one.get("collections")]
    ttl = min(one["ttl"] for one in rounds if one["store"] == "etcd")
    bars = [
        Bar(label, system, statistics.median(gaps))
        for store, system, label in stores
        if (gaps := [one["gaps_s"]["search Strong"] for one in rounds if (one["store"], one["ttl"]) == (store, ttl)])
    ]
    return Panel(f"Milvus outage when its coordinator's host dies, at a TTL of {ttl} s (lower is better)", " s", bars)


def throughput() -> Panel:
    """Puts and linearizable gets per second."""
    bars = [
        Bar(f"{name}, {label}", system, latest("throughput.json", op=op, clients=CLIENTS, system=system)["per_s"])
        for op, label in (("put", "puts"), ("get", "linearizable gets"))
        for system, name in (("quorate", "Quorate"), ("etcd", "etcd"))
    ]
    return Panel(f"Requests per second with {CLIENTS} gRPC clients of the etcd API (higher is better)", "", bars)


def number(value: float) -> str:
    """Formats small values with one decimal and others with none."""
    return f"{value:.1f}" if value < 10 else f"{value:,.0f}"


def shapes(panel: Panel, top: int) -> Iterator[str]:
    """Yields the SVG elements of a panel whose upper edge is at `top`."""
    yield f'<text class="title" x="{MARGIN}" y="{top + 14}">{escape(panel.title)}</text>'
    largest = max(bar.value for bar in panel.bars)
    for row, bar in enumerate(panel.bars):
        y = top + TITLE_HEIGHT + row * ROW_HEIGHT
        width = BAR_WIDTH_MAX * bar.value / largest
        yield f'<text x="{BAR_LEFT - 10}" y="{y + 12}" text-anchor="end">{escape(bar.label)}</text>'
        yield f'<rect class="{bar.system}" x="{BAR_LEFT}" y="{y}" width="{width:.1f}" height="{BAR_HEIGHT}"/>'
        yield f'<text x="{BAR_LEFT + width + 8:.1f}" y="{y + 12}">{number(bar.value)}{panel.unit}</text>'


def draw(panels: list[Panel]) -> str:
    """Returns the SVG document with the panels one below the other."""
    body: list[str] = []
    top = MARGIN
    for panel in panels:
        body += shapes(panel, top)
        top += TITLE_HEIGHT + len(panel.bars) * ROW_HEIGHT + PANEL_GAP
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{top}" viewBox="0 0 {WIDTH} {top}" role="img">',
        "<title>Quorate and etcd: failover time and throughput</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="card" x="0.5" y="0.5" width="{WIDTH - 1}" height="{top - 1}" rx="6"/>',
        *body,
        "</svg>",
    ]
    return "\n".join(lines) + "\n"


def main() -> None:
    """Writes the chart, or with --check compares it with the records."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; fail if the chart is out of date")
    check = parser.parse_args().check
    chart = draw([failover(), silent(), milvus(), throughput()])
    if not check:
        CHART.write_text(chart)
    elif not CHART.exists() or CHART.read_text() != chart:
        sys.exit("docs/benchmarks.svg does not match the records; run benches/chart.py")


if __name__ == "__main__":
    main()
