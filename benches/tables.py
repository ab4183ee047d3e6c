"""Stores the records of one step of benches/record, and prints them as Markdown tables."""

import argparse
import json
import statistics
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

Record = dict[str, Any]

# A new record replaces the old ones that agree with it in these fields.
IDENTITY = ("bench", "op", "clients", "items", "fault", "system", "order", "interface")
NAMES = {
    "quorate": "Quorate",
    "light": "Quorate, light workers",
    "etcd": "etcd",
    "etcd-100-1000": "etcd",
    "etcd-10-50": "etcd, tuned",
    "keepalived": "keepalived, a check every second",
    "keepalived-track-110": "keepalived, `vrrp_track_process`",
    "keepalived-track-254": "keepalived, `vrrp_track_process`, priorities 254 and 253",
}
REQUESTS = {
    "read-txn": "read-only transaction",
    "txn-32": "transaction of 32 puts",
    "put-64k": "put of 64 KiB",
    "get": "linearizable get",
    "list-4": "list of 4 keys",
    "list": "list of 100 keys",
    "put-at-leader": "put at the leader",
    "put-at-follower": "put at a follower",
}
PARTIAL_FAULTS = {
    "mtu": "The leader's links to its peers drop large packets",
    "clients-cut": "Clients cannot reach the leader",
    "slow-uplink": "The leader's uplink has 500 kbit/s",
    "loss": "The leader loses 30% of its packets",
}
PARTIAL_CONTROLS = {"none": "No fault", "loss-everywhere": "Every host loses 10% of its packets"}
PARTIAL_CLIENTS = {"quorate": "Quorate, native client", "quorate-proxy": "Quorate, proxy", "etcd": "etcd"}
OUTSIDE_MEAN = ("list", "put-at-leader", "put-at-follower")


def system(record: Record) -> str:
    if record.get("leader_silence_min_ms"):
        return "Quorate, tuned"
    return NAMES[record["system"]]


def cell(value: str | float) -> str:
    if isinstance(value, str):
        return value
    return f"{value:,.0f}" if isinstance(value, int) or value >= 100 else f"{value:.1f}"


def table(head: str, rows: Iterable[Iterable[str | float]], labels: int = 2) -> None:
    """The first `labels` columns are aligned left."""
    print(f"| {head} |\n|{'---|' * labels}{'---:|' * (head.count('|') + 1 - labels)}")
    for row in rows:
        print(f"| {' | '.join(map(cell, row))} |")
    print()


def outages(records: list[Record]) -> None:
    def row(one: Record) -> list[str | float]:
        gaps = one.get("gaps_ms") or [each["gap_ms"] for each in one["each"]]
        failed = [one[name] for name in ("failed", "failed_calls") if name in one]
        return [f"`{one['fault']}`", system(one), min(gaps), statistics.median_low(gaps), max(gaps), *failed]

    rows = [row(one) for one in records]
    columns = ["Fault", "System", "Min (ms)", "p50 (ms)", "Max (ms)", "Failed requests"]
    table(" | ".join(columns[: len(rows[0])]), rows)


def large(records: list[Record]) -> None:
    table("Fault | State (MB) | p50 (ms) | Max (ms)", [(f"`{one['fault']}`", one["state_mb"], one["p50_ms"], max(one["gaps_ms"])) for one in records], 1)


def partial(records: list[Record]) -> None:
    def recovery(one: Record) -> list[str]:
        if one["fault"] in PARTIAL_CONTROLS:
            return ["-", "-"]
        recovered = sum(each["recovery_s"] is not None for each in one["each"])
        return ["failed" if one["recovery_s"] is None else f"{one['recovery_s']:.1f}", f"{recovered} of {len(one['each'])}"]

    def row(one: Record) -> list[str]:
        shares = (f"{one[name]:g}%" for name in ("on_time_percent", "on_time_after_10_s_percent"))
        terms = f"{one['new_terms']:g} ({max(each['new_terms'] for each in one['each'])})"
        fault = (PARTIAL_FAULTS | PARTIAL_CONTROLS)[one["fault"]]
        is_first = one is next(other for other in records if other["fault"] == one["fault"])
        return [fault if is_first else "", PARTIAL_CLIENTS[one["system"]], *shares, f"{one['longest_gap_s']:.1f}", *recovery(one), terms]

    head = "Fault | System | Within 1 s | After the first 10 s | Longest gap (s) | Served again (s) | Rounds that recovered | New terms (max)"
    table(head, map(row, records))


def distance(records: list[Record]) -> None:
    p50 = {(one["op"], system(one)): one["p50_ms"] for one in records if "op" in one}
    rows = [(op, ours, p50[op, "etcd"]) for (op, name), ours in p50.items() if name == "Quorate"]
    table("Request | Quorate, p50 (ms) | etcd, p50 (ms)", rows, 1)
    outages([one for one in records if "fault" in one])


def coordinator(records: list[Record]) -> None:
    stamps, workers = records
    gaps = {
        "A write, in an empty cluster": workers["gap_ms"]["empty"],
        f"A write, with {workers['segments']:,} segments and {workers['workers']:,} workers": workers["gap_ms"]["filled"],
        "A timestamp": stamps["gap_ms"],
    }
    table("Outage after a leader kill | p50 (ms) | Max (ms)", [(name, gap["p50"], gap["max"]) for name, gap in gaps.items()], 1)
    figures = {
        "Timestamps per second, in batches": stamps["batched_per_s"],
        f"Timestamp requests per second, on {stamps['streams']} streams": stamps["requests_per_s"],
        "The leader's memory per segment (bytes)": workers["bytes_per_segment"],
        f"Reassigning a killed node's {workers['left']:,} segments, with {cell(workers['grace_ms'])} ms of grace (ms)": workers["reassigned_ms"],
    }
    table("Measure | Result", figures.items(), 1)


def elections(records: list[Record]) -> None:
    def row(one: Record) -> list[str | float]:
        name = NAMES["etcd-10-50"] if one["system"] == "etcd" else system(one)
        return [name, round(one["rounds"] * one["setting"]["seconds"]), one["elections"], one["puts"], one["failed"]]

    table("System | Seconds | Elections | Puts | Failed requests", map(row, records), 1)


def throughput(records: list[Record]) -> None:
    records = sorted(records, key=lambda one: one["op"] in OUTSIDE_MEAN)
    formats = {"per_s": ",.0f", "p50_ms": ".2f", "servers_cpu_us": ",.0f", "servers_context_switches": ".1f"}
    rows, ratios = [], []
    for etcd, ours in zip(records[::2], records[1::2], strict=True):
        rate, *others = (f"{ours[name]:{spec}} / {etcd[name]:{spec}}" for name, spec in formats.items())
        ratio = ours["per_s"] / etcd["per_s"]
        rows.append([REQUESTS.get(ours["op"]) or ours["op"], ours["clients"], rate, f"{ratio:.2f}", *others])
        ratios += [] if ours["op"] in OUTSIDE_MEAN else [ratio]
    table("Request | Clients | Per second | Ratio | p50 (ms) | CPU (µs) | Switches", rows, 1)
    print(f"The geometric mean of the ratios, without the last three rows, is {statistics.geometric_mean(ratios):.2f}.")
    print(f"Failed requests: {sum(one['failed'] for one in records)}.")


def busy(records: list[Record]) -> None:
    ratios = [f"{ours['per_s'] / etcd['per_s']:.2f}" for etcd, ours in zip(records[::2], records[1::2], strict=True)]
    labels = ("Idle, through the proxy", "Busy, direct", "Busy, through the proxy")
    rows = [[label, *ratios[4 * row : 4 * row + 4]] for row, label in enumerate(labels)]
    table("Host and path | put, 1 client | put, 16 | get, 1 | get, 32", rows, 1)
    print(f"Failed requests: {sum(one['failed'] for one in records)}.")


def watches(records: list[Record]) -> None:
    rows = [
        [ours["clients"], *(f"{ours[name]:.2f} / {etcd[name]:.2f}" for name in ("p50_ms", "p99_ms"))]
        for etcd, ours in zip(records[::2], records[1::2], strict=True)
    ]
    table("Watchers | p50 (ms) | p99 (ms)", rows, 0)
    print(f"Failed requests: {sum(one['failed'] for one in records)}.")


def balancer(records: list[Record]) -> None:
    ours = next(one["balanced_ms"] for one in records if one["system"] == "quorate")
    times = ("direct_ms", "balanced_ms", "slowest_ms")
    rows = [[one["system"], *(f"{one[time]:,}" for time in times), f"{ours / one['balanced_ms']:.2f}"] for one in records]
    table("System | Direct (ms) | Behind HAProxy (ms) | Slowest of the three (ms) | Ratio", rows)


def fleet(records: list[Record]) -> None:
    def median(one: Record, figure: str) -> int:
        return statistics.median_low([int(each[figure]) for each in one["each"]])

    def failover(one: Record) -> list[str | float]:
        if "failed" in one:
            return ["-", "-", "-", f"**failed:** {' '.join(one['failed'].split())}"]
        times = (f"{median(one, time):,} ({max(each[time] for each in one['each']):,})" for time in ("write_ms", "back_ms"))
        return [*times, median(one, "leader_cpu_us"), f"{len(one['each'])} of {len(one['each'])}"]

    def idle(one: Record) -> list[str]:
        leader, *followers, clients = one["idle"]
        follower = max(followers, key=lambda used: used["memory_mb"])
        return [f"{used['cpu_percent']:.1f}%, {used['memory_mb']:,} MB" for used in (leader, follower, clients)]

    def label(one: Record) -> list[str | float]:
        return [system(one), one["clients"], one["items"]]

    records = sorted(records, key=lambda one: (one["system"] == "light", one["clients"], -one["items"], one["system"] == "etcd"))
    head = "System | Clients | Items each"
    rows = [label(one) + failover(one) for one in records]
    table(f"{head} | A writer waits (ms) | All are back (ms) | Leader's CPU per client (µs) | Kills without a lost session", rows, 1)
    table(f"{head} | Leader | Larger follower | All clients", ([*label(one), *idle(one)] for one in records if "idle" in one), 1)

    passed = {(one["system"], one["clients"], one["items"]): one for one in records if "failed" not in one}
    for (name, clients, items), one in passed.items():
        if name == "quorate" and (etcd := passed.get(("etcd", clients, items))):
            write, back = (median(one, time) / median(etcd, time) for time in ("write_ms", "back_ms"))
            memory = one["idle"][0]["memory_mb"] / etcd["idle"][0]["memory_mb"]
            print(f"Quorate / etcd with {clients:,} clients: the writer's wait {write:.3f}, the return {back:.2f}, the leader's memory {memory:.2f}.")
        if name == "light" and clients > 1000 and (small := passed.get(("light", 1000, items))):
            print(f"{clients:,} / 1,000 light workers: the writer's wait {median(one, 'write_ms') / median(small, 'write_ms'):.2f}.")


def sites(records: list[Record]) -> None:
    found = {(one["fault"], one["order"], one["system"]): one for one in records}
    rows = []
    for fault, order in sorted({key[:2] for key in found}):
        ours, etcd = found[fault, order, "quorate"], found[fault, order, "etcd"]
        gaps = [f"{one['p50_ms']:,} ({max(each['gap_ms'] for each in one['each']):,})" for one in (ours, etcd)]
        terms = " / ".join(str(max(each["new_terms"] for each in one["each"])) for one in (ours, etcd))
        rows.append([f"`{fault}`", f"`{order}`", *gaps, f"{ours['p50_ms'] / etcd['p50_ms']:.2f}", terms])
    table("Fault | Order | Quorate (ms) | etcd (ms) | Ratio | Most new terms", rows)
    print(f"Rounds that did not recover: {sum(not each['recovered'] for one in records for each in one['each'])}.")


def bulk(records: list[Record]) -> None:
    found = {(one["op"], one["system"]): one for one in records}
    rows = []
    for op, label in (("bulk-lists", "Four lists"), ("bulk-delete", "Prefix delete"), ("bulk-compaction", "Compaction")):
        ours, etcd = found[op, "quorate"], found[op, "etcd"]
        rows.append([label, *(f"{ours[name]:,.0f} / {etcd[name]:,.0f}" for name in ("longest_wait_ms", "took_ms", "elections"))])
    table("Request | The small writer's longest wait (ms) | The request's duration (ms) | Elections", rows, 1)
    print(f"The largest member's resident memory peaked at {ours['peak_bytes'] / 1e6:,.0f} / {etcd['peak_bytes'] / 1e6:,.0f} MB.")


def footprint(records: list[Record]) -> None:
    def row(label: str, figure: str, rounds: list[Record], spec: str = ",.0f") -> list[str]:
        ours, etcd = (statistics.median(one[figure] for one in rounds if one["system"] == name) for name in ("quorate", "etcd"))
        return [label, f"{ours:{spec}}", f"{etcd:{spec}}", f"{ours / etcd:.2f}" if etcd else "-"]

    rows = [
        row("Empty: memory (MB)", "empty_mb", records),
        row("Empty: CPU of all three members (% of a core)", "empty_cpu_percent", records, ".1f"),
    ]
    for versions, label in ((1, "Small values"), (2, "Two versions")):
        rounds = [one for one in records if one["versions_per_key"] == versions]
        rows += [row(f"{label}: memory (MB)", "filled_mb", rounds), row(f"{label}: restart (ms)", "restart_ms", rounds)]
    table("Measure | Quorate | etcd | Ratio", rows, 1)


def proxy(records: list[Record]) -> None:
    table("Measure | Result", [(name, str(value)) for name, value in records[0].items()], 1)


def features(records: list[Record]) -> None:
    def row(one: Record) -> list[str | float]:
        ours, etcd = one["quorate_ms"], one.get("etcd_ms")
        beside = [*etcd, " / ".join(f"{theirs / time:.2f}" for time, theirs in zip(ours, etcd, strict=True))] if etcd else ["-"] * 3
        return [f"`{one['op']}:{one['interface']}`", f"{one['size']:,} {one['unit']}", *ours, ours[1] / ours[0], one["work_ratio"], *beside]

    table("Row | Size | Time (ms) | At 10× (ms) | Ratio | Ratio of the work | etcd (ms) | etcd at 10× (ms) | Speed, against etcd's", map(row, records))


TABLES: dict[str, Callable[[list[Record]], None]] = {
    **dict.fromkeys(("failover", "tuned", "five", "silent", "roles"), outages),
    **{step.__name__: step for step in (large, partial, distance, sites, balancer, fleet, coordinator, elections, throughput, busy, watches, footprint, bulk, proxy, features)},
}


def read(file: Path) -> list[Record]:
    return [json.loads(line) for line in file.read_text().splitlines()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("step", choices=TABLES)
    parser.add_argument("run", type=Path, help="the step's output")
    parser.add_argument("records", type=Path, help="the file to update")
    parser.add_argument("--commit", required=True, help="of the measured binary")
    parser.add_argument("--silence-min-ms", type=int, help="the leader_silence_min_ms that the replicas inherited")
    options = parser.parse_args()
    new = [one | {"commit": options.commit} for one in read(options.run)]
    for one in new:
        if options.silence_min_ms and one["system"] == "quorate":
            one["leader_silence_min_ms"] = options.silence_min_ms
    measured = {tuple(map(one.get, IDENTITY)) for one in new}
    old = read(options.records) if options.records.exists() else []
    kept = [one for one in old if tuple(map(one.get, IDENTITY)) not in measured]
    options.records.write_text("".join(json.dumps(one) + "\n" for one in kept + new))
    TABLES[options.step](new)


if __name__ == "__main__":
    main()
