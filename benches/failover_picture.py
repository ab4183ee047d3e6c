#!/usr/bin/env python3
"""Draws the README's docs/failover.svg from a real run: kills the leader of `quorate dev` five times, and draws the median.

Use a release build on an idle machine.
"""

import argparse
import asyncio
import os
import re
import sys
from dataclasses import dataclass
from html import escape
from pathlib import Path

sys.dont_write_bytecode = True

from chart import STYLE

PICTURE = Path(__file__).resolve().parents[1] / "docs" / "failover.svg"

KILLS = 5
TIMEOUT_S = 120
# A restarted replica must catch up, or the next failover would wait for it.
SETTLE_S = 3

WIDTH = 760
MARGIN = 20
LANE_LEFT = 110
LANE_RIGHT = WIDTH - MARGIN
LANES_TOP = 72
LANE_HEIGHT = 22
LANE_STEP = 32

COLOURS = """
.leader { fill: #0969da }
.follower { fill: #6e7781 }
.served { fill: #1a7f37 }
.waiting { fill: #9a6700 }
.inside { fill: #ffffff }
.step { stroke: #8c959f; stroke-dasharray: 3 3 }
.note { font-size: 12px; opacity: 0.75 }
"""

@dataclass(frozen=True)
class Failover:
    """One leader change. The times are milliseconds since the kill."""

    old: str
    new: str
    detected: float
    elected: float
    last_write: float
    next_write: float

    @property
    def outage(self) -> float:
        return self.next_write - self.last_write

def parse(report: str) -> Failover:
    """Reads the line with which `quorate dev` reports a failover."""
    match = re.search(r"failover (\w+) -> (\w+), term \d+, crash: clients waited ([\d.]+) ms .*; kill -> (.*) ms", report)
    if not match:
        raise SystemExit(f"this is not the report of a crash; is the machine idle?\n{report}")
    steps = {name: float(ms) for name, ms in re.findall(r"(\w+) ([\d.]+)", match[4])}
    acknowledged = steps["acknowledged"]
    return Failover(match[1], match[2], steps["detected"], steps["elected"], acknowledged - float(match[3]), acknowledged)

async def measure(binary: Path) -> list[Failover]:
    pipe = asyncio.subprocess.PIPE
    dev = await asyncio.create_subprocess_exec(binary, "dev", "--plain", "--port", "0", stdin=pipe, stdout=pipe)
    assert dev.stdin and dev.stdout
    commands, lines = dev.stdin, dev.stdout

    async def line_with(text: str) -> str:
        async for line in lines:
            if text in line.decode():
                return line.decode()
        raise SystemExit(f"`quorate dev` ended before it printed {text!r}")

    failovers: list[Failover] = []
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await line_with("workers have their sessions")
            for _ in range(KILLS):
                await asyncio.sleep(SETTLE_S)
                commands.write(b"kill leader\n")
                report = await line_with(" failover ")
                print(report, end="")
                failovers.append(parse(report))
                commands.write(f"start {failovers[-1].old}\n".encode())
    finally:
        if dev.returncode is None:
            dev.terminate()
        await dev.communicate()
    return failovers

def text(x: float, y: float, content: str, style: str = "", anchor: str = "start") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" class="{style}" text-anchor="{anchor}">{escape(content)}</text>'

def draw(failover: Failover, note: str) -> str:
    start, end = min(failover.last_write, 0) - failover.outage / 3, failover.next_write + failover.outage / 3
    (other,) = {"a", "b", "c"} - {failover.old, failover.new}
    # Each bar has its start, its end, its style and its label.
    lanes: dict[str, list[tuple[float, float, str, str]]] = {
        f"Replica {failover.old}": [(start, 0, "leader", "leader")],
        f"Replica {failover.new}": [(start, failover.elected, "follower", "follower"), (failover.elected, end, "leader", "leader")],
        f"Replica {other}": [(start, end, "follower", "follower")],
        "A client": [
            (start, failover.last_write, "served", "writes"),
            (failover.last_write, failover.next_write, "waiting", "waits, and finds the new leader"),
            (failover.next_write, end, "served", "writes"),
        ],
    }
    bottom = LANES_TOP + len(lanes) * LANE_STEP

    def x(ms: float) -> float:
        return LANE_LEFT + (ms - start) / (end - start) * (LANE_RIGHT - LANE_LEFT)

    title = f"The leader is killed, and writes stop for {failover.outage:.1f} ms"
    parts = [text(MARGIN, 30, title, "title")]
    # Two labels stand above the lanes and two below, and each pair points apart, so that close steps stay readable.
    for ms, label, y, anchor in [
        (0, "kill -9", LANES_TOP - 10, "end"),
        (failover.detected, f"{failover.detected:.1f} ms: crash detected", LANES_TOP - 10, "start"),
        (failover.elected, f"{failover.elected:.1f} ms: {failover.new} is elected", bottom + 12, "end"),
        (failover.next_write, f"{failover.next_write:.1f} ms: next write", bottom + 12, "start"),
    ]:
        parts.append(f'<path class="step" d="M{x(ms):.1f} {min(y - 12, LANES_TOP)}V{max(y + 4, bottom - 10)}"/>')
        parts.append(text(x(ms) + (5 if anchor == "start" else -5), y, label, anchor=anchor))
    for row, (name, bars) in enumerate(lanes.items()):
        top = LANES_TOP + row * LANE_STEP
        parts.append(text(MARGIN, top + 16, name))
        for left, right, style, label in bars:
            width = x(right) - x(left)
            parts.append(f'<rect class="{style}" x="{x(left):.1f}" y="{top}" width="{width:.1f}" height="{LANE_HEIGHT}"/>')
            parts.append(text(x(left) + 8, top + 16, label, "inside"))
    parts.append(text(MARGIN, bottom + 44, note, "note"))

    height = bottom + 60
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">',
        f"<title>{title}</title>",
        f"<style>{STYLE}{COLOURS}</style>",
        f'<rect class="card" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6"/>',
    ]
    return "\n".join([*head, *parts, "</svg>\n"])

def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the quorate binary")
    failovers = asyncio.run(measure(parser.parse_args().binary.resolve()))
    failovers.sort(key=lambda failover: failover.outage)
    spread = f"{failovers[0].outage:.1f} to {failovers[-1].outage:.1f} ms"
    note = f"The median of {KILLS} real failovers ({spread}), in quorate dev on one host with {os.cpu_count()} cores"
    PICTURE.write_text(draw(failovers[KILLS // 2], note))

if __name__ == "__main__":
    main()
