#!/usr/bin/env python3
"""Times each feature through each interface, at a usual size and at ten times that. Prints one record for each row. See ../README.md."""

import argparse
import base64
import fnmatch
import functools
import http.client
import json
import random
import statistics
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/launcher"))
from launcher import (
    ENVIRONMENT,
    HOST,
    TIMEOUT_SECONDS,
    Cluster,
    Command,
    fetch,
    free_port,
    on_loopback,
    wait_for,
)

Pairs = dict[str, str]
# Runs steps such as "put-all started" on the pairs, and returns the seconds that they took and what the last one has read.
# client.go and client.py take each request as a line of JSON, and time it themselves.
Client = Callable[[str, Pairs], tuple[float, Pairs]]
Json = Any


def inputs(count: int, seed: str = "") -> Pairs:
    """Keys of 14 to 82 bytes in no order, and values of 16 to 2,048 bytes, most of them short."""
    draw = random.Random(f"{seed}{count}")
    return {f"k/{draw.randbytes(draw.randint(6, 40)).hex()}": base64.b64encode(draw.randbytes(int(12 * 128 ** draw.random()))).decode() for _ in range(count)}


def run(*command: str | Path) -> str:
    done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert done.returncode == 0, f"{command[:3]} has failed: {done.stderr}"
    return done.stdout


def timed(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return time.perf_counter() - began


def expect(result: tuple[float, Pairs], wanted: Pairs) -> float:
    seconds, found = result
    assert found == wanted, f"{len(found)} keys for {len(wanted)}, and these differ: {sorted(found.items() ^ wanted.items())[:3]}"
    return seconds


def in_process(step: Callable[[str, Pairs], Pairs]) -> Client:
    def client(steps: str, pairs: Pairs) -> tuple[float, Pairs]:
        began = time.perf_counter()
        found = [step(name, pairs) for name in steps.split()][-1]
        return time.perf_counter() - began, found

    return client


class Gateway(http.client.HTTPConnection):
    """One connection to the JSON gateway."""

    def post(self, path: str, body: Json) -> http.client.HTTPResponse:
        self.request("POST", f"/v3/{path}", json.dumps(body, default=lambda data: base64.b64encode(data).decode()).encode())
        response = self.getresponse()
        assert response.status == 200, response.read()
        return response

    def call(self, path: str, **body: object) -> Json:
        return json.load(self.post(path, body))

    def another(self) -> Self:
        return type(self)(self.host, self.port, TIMEOUT_SECONDS)

    def count_under_lock(self) -> None:
        held = self.call("lock/lock", name=b"lock", lease=self.call("lease/grant", TTL=600)["ID"])
        self.step("put", {key: str(int(count) + 1) for key, count in self.step("get", {"k/count": ""}).items()})
        self.call("lock/unlock", key=held["key"])

    def step(self, name: str, pairs: Pairs) -> Pairs:
        kvs, prefix = [], {"key": b"k/", "range_end": b"k0"}
        puts = [{"key": key.encode(), "value": value.encode()} for key, value in pairs.items()]
        match name:
            case "put" | "get" | "delete":
                for put in puts:
                    path = {"put": "kv/put", "get": "kv/range", "delete": "kv/deleterange"}[name]
                    kvs += self.call(path, **put if name == "put" else {"key": put["key"]}).get("kvs", [])
            case "list":
                kvs = self.call("kv/range", **prefix).get("kvs", [])
            case "create":
                for put in puts:
                    self.call("kv/txn", compare=[{"key": put["key"], "target": "VERSION", "version": 0}], success=[{"request_put": put}])
            case "watch":
                responses = self.another().post("watch", {"create_request": prefix})
                responses.readline()
                for put in puts:
                    self.call("kv/put", **put)
                    kvs += [event["kv"] for event in json.loads(responses.readline())["result"]["events"]]
            case "lease":
                for put in puts:
                    self.call("kv/put", **put, lease=(lease := self.call("lease/grant", TTL=600)["ID"]))
                    assert int(self.call("lease/keepalive", ID=lease)["result"]["TTL"]) > 0
            case "revoke":
                for lease in self.call("lease/leases")["leases"]:
                    self.call("lease/revoke", ID=lease["ID"])
            case "lock":
                with ThreadPoolExecutor(len(pairs)) as waiters:
                    list(waiters.map(Gateway.count_under_lock, [self.another() for _ in pairs]))
        return {base64.b64decode(kv["key"]).decode(): base64.b64decode(kv["value"]).decode() for kv in kvs}


class Trial:
    """A new cluster, with `client` for the interface that is timed. `go` prepares and checks the data, and runs the other rows' workers."""

    def __init__(self, options: argparse.Namespace, cluster: Cluster, api: str, interface: str) -> None:
        self.options, self.cluster, self.is_etcd = options, cluster, "serve" not in cluster.server
        self.go = self.client = self.spawn("go", [options.go, api, cluster.seeds])
        match interface:
            case "commands":
                self.client = in_process(self.command_step) if api == "pools" else self.go
            case "python":
                self.client = self.spawn("python", [options.python, Path(__file__).with_name("client.py"), cluster.seeds])
            case "gateway":
                self.client = in_process(Gateway(cluster.members[self.leader()].address, timeout=TIMEOUT_SECONDS).step)
            case "proxy":
                address = f"{HOST}:{free_port()}"
                cluster.spawn("proxy", [options.quorate, "proxy", f"--listen={address}", f"--seeds={cluster.seeds}"])
                wait_for("the proxy", lambda: fetch(f"http://{address}/readyz"), OSError, pause=0.02)
                self.client = self.spawn("proxied", [options.go, api, address])
        self.workers = self.go if interface == "commands" else self.client
        # This also connects, before any time is taken.
        expect(self.client("list", {}), {})

    def spawn(self, name: str, command: Command) -> Client:
        process = self.cluster.processes[name] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=ENVIRONMENT)

        def client(steps: str, pairs: Pairs) -> tuple[float, Pairs]:
            assert process.stdin and process.stdout
            process.stdin.write(json.dumps({"steps": steps.split(), "pairs": [{"key": k, "value": v} for k, v in pairs.items()]}).encode() + b"\n")
            process.stdin.flush()
            line = process.stdout.readline()
            assert line, f"the {name} client has failed in: {steps}"
            seconds, found = json.loads(line)
            return seconds, found

        return client

    def command(self, *arguments: str | Path) -> list[Json]:
        output = run(self.options.quorate, *arguments, f"--seeds={self.cluster.seeds}", "--output=json", f"--deadline-ms={TIMEOUT_SECONDS}s")
        return [json.loads(line) for line in output.splitlines()]

    def command_step(self, name: str, pairs: Pairs) -> Pairs:
        for key, value in pairs.items():
            self.command("pool", name, "pool", key, *{"put": [value], "delete": [], "drain": ["--wait"]}[name])
        return self.items("payload") if name == "list" else {}

    def items(self, field: str) -> dict[str, Json]:
        return {item["key"]: item[field] for item in self.command("pool", "items", "pool")}

    def leader(self) -> str:
        states = {name: json.loads(self.cluster.fetch(name, "/v3/maintenance/status", {})) for name in self.cluster.members}
        return next(name for name, state in states.items() if state["leader"] == state["header"]["member_id"])

    def join(self, client: Client, *names: str) -> None:
        client("join", dict.fromkeys(names, ""))
        wait_for("the workers", lambda: {*names} <= {worker["name"] for worker in self.command("pool", "workers", "pool")}, pause=0.02)

    def wait_until_ready(self, pairs: Pairs) -> None:
        wait_for("ready items", lambda: self.items("state") == dict.fromkeys(pairs, "ready"), pause=0.05)

    def back_up(self, pairs: Pairs) -> tuple[float, Path]:
        self.go("put-all", pairs)
        file, leader = self.cluster.directory / "backup", self.leader()
        # etcd saves only what the member has applied, which a linearizable read waits for.
        self.cluster.fetch(leader, "/v3/kv/range", {"key": "AA=="})
        return timed(lambda: run(*self.tool("etcdctl"), "save", file, f"--endpoints={self.cluster.members[leader].address}")), file

    def tool(self, etcds: str) -> Command:
        return [self.options.etcd / etcds if self.is_etcd else self.options.quorate, "snapshot"]


# Each workload checks its result, and returns its seconds.
Workload = Callable[[Trial, Pairs], float]


def write(step: str) -> Workload:
    def workload(trial: Trial, pairs: Pairs) -> float:
        seconds, _ = trial.client(step, pairs)
        expect(trial.go("list", {}), pairs)
        return seconds

    return workload


def get(trial: Trial, pairs: Pairs) -> float:
    trial.go("put-all", pairs)
    return expect(trial.client("get", pairs), pairs)


def list_all(trial: Trial, pairs: Pairs) -> float:
    trial.go("put-all", pairs)
    return statistics.median(expect(trial.client("list", {}), pairs) for _ in range(3))


def delete(trial: Trial, pairs: Pairs) -> float:
    expect(trial.go("put-all list", pairs), pairs)
    seconds, _ = trial.client("delete", pairs)
    expect(trial.go("list", {}), {})
    return seconds


def start(trial: Trial, pairs: Pairs, workers: Client | None = None) -> float:
    workers = workers or trial.workers
    trial.join(workers, "first")
    seconds = expect(workers("put-all started", pairs), pairs)
    trial.wait_until_ready(pairs)
    return seconds


def drain(trial: Trial, pairs: Pairs) -> float:
    # Otherwise the second worker takes items before the drain.
    trial.command("balance", "pause")
    start(trial, pairs)
    trial.join(trial.workers, "second")
    seconds = timed(lambda: (trial.client("drain", {"first": ""}), expect(trial.workers("started", pairs), pairs)))
    trial.wait_until_ready(pairs)
    assert trial.items("owner") == dict.fromkeys(pairs, "second")
    return seconds


def resume(trial: Trial, pairs: Pairs) -> float:
    start(trial, pairs)
    tokens, leader, new = trial.items("token"), trial.cluster.processes[trial.leader()], inputs(1, "new")
    leader.kill()
    seconds = timed(lambda: expect(trial.client("put started", new), new))
    trial.wait_until_ready(pairs | new)
    assert tokens.items() <= trial.items("token").items(), "the failover has restarted items"
    return seconds


def placement(trial: Trial, pairs: Pairs) -> float:
    trial.join(trial.client, *(key.removeprefix("k/") for key in pairs))
    new = inputs(20, "new")
    seconds = sum(expect(trial.client("put started", {key: value}), {key: value}) for key, value in new.items())
    assert len({*trial.items("owner").values()}) == min(len(new), len(pairs)), "the items are not spread"
    return seconds


def routes(trial: Trial, pairs: Pairs) -> float:
    start(trial, pairs, trial.go)
    return statistics.median(expect(trial.client("routes", pairs), dict.fromkeys(pairs, "first")) for _ in range(3))


def reports(trial: Trial, pairs: Pairs) -> float:
    start(trial, pairs)
    seconds, _ = trial.client("report", pairs)
    return seconds + timed(lambda: wait_for("the reports", lambda: None not in trial.items("report_age_ms").values(), pause=0.02))


def pending(trial: Trial, pairs: Pairs) -> float:
    trial.go("put-all", pairs)
    reasons = in_process(lambda *_: {item["key"]: item["reason"] for item in trial.command("pool", "pending")})
    return statistics.median(expect(reasons("list", {}), dict.fromkeys(pairs, "the pool has no worker")) for _ in range(3))


def explain(trial: Trial, pairs: Pairs) -> float:
    start(trial, pairs)
    key = max(pairs)
    trial.command("pool", "move", "pool", key, "absent")
    reason = in_process(lambda *_: {item["key"]: item["reason"] for item in trial.command("pool", "explain", "pool", key)})
    return statistics.median(expect(reason("get", {}), {key: "its target absent is absent"}) for _ in range(3))


def search(trial: Trial, pairs: Pairs) -> float:
    """The console's search for the last key, which reads every other."""
    key, console = max(pairs), f"{HOST}:{free_port()}"
    trial.cluster.stop("a")
    trial.cluster.start("a", http=console)
    trial.go("put-all", pairs)
    url = f"http://{console}/pool.json?pool=pool&search={key}"
    wait_for("the last item", lambda: key in fetch(url), OSError)
    states = in_process(lambda *_: {item["key"]: item["state"] for item in json.loads(fetch(url))["items"]})
    return statistics.median(expect(states("get", {}), {key: "waiting"}) for _ in range(3))


def roles(trial: Trial, pairs: Pairs) -> float:
    names = [key[2:34] for key in pairs]
    for role, host in ((role, host) for role in names for host in "xy"):
        trial.cluster.spawn(role + host, [trial.options.quorate, "run", f"--seeds={trial.cluster.seeds}", f"--role={role}", f"--name={host}", "--", "sleep", "600"])

    def holders() -> dict[str, Json]:
        found = {role["name"]: role["holder"] for role in trial.command("role", "list") if role["state"] == "active" and len(role["candidates"]) == 2}
        return found if len(found) == len(names) else {}

    old = wait_for("the holders", holders)
    seconds = timed(lambda: [trial.command("role", "transfer", role) for role in names])
    assert all(new["name"] != old[role]["name"] and new["token"] > old[role]["token"] for role, new in wait_for("the successors", holders).items())
    return seconds


def watch(trial: Trial, pairs: Pairs) -> float:
    return expect(trial.client("watch", pairs), pairs)


def leases(trial: Trial, pairs: Pairs) -> float:
    seconds = write("lease")(trial, pairs) + trial.client("revoke", {})[0]
    expect(trial.go("list", {}), {})
    return seconds


def lock(trial: Trial, pairs: Pairs) -> float:
    trial.go("put", {"k/count": "0"})
    seconds, _ = trial.client("lock", pairs)
    expect(trial.go("list", {}), {"k/count": str(len(pairs))})
    return seconds


def save(trial: Trial, pairs: Pairs) -> float:
    seconds, file = trial.back_up(pairs)
    summary = json.loads(run(trial.options.quorate, "snapshot", "inspect", file, "--output=json"))
    assert summary["keys"] == len(pairs), summary
    return seconds


def restore(trial: Trial, pairs: Pairs) -> float:
    _, file = trial.back_up(pairs)
    trial.cluster.stop(*trial.cluster.processes)
    with Cluster(trial.cluster.server, on_loopback("a")) as new:
        member, first = new.members["a"], dict([min(pairs.items())])
        peers = [f"--initial-cluster={new.initial_cluster()}", f"--initial-advertise-peer-urls={member.peer_url}"]
        gateway = functools.partial(Gateway, member.address, timeout=TIMEOUT_SECONDS)
        began = time.perf_counter()
        run(*trial.tool("etcdutl"), "restore", file, "--name=a", f"--data-dir={new.directory / 'a'}", *peers if trial.is_etcd else [f"--replicas={new.replicas()}"])
        new.start("a")
        wait_for("a read", lambda: gateway().step("get", first) == first, OSError, AssertionError, pause=0.005)
        seconds = time.perf_counter() - began
        expect(trial.spawn("restored", [trial.options.go, "keys", new.seeds])("list", {}), pairs)
    return seconds


CLIENTS, ETCD_API = ("python", "go"), ("go", "gateway", "proxy")
# Feature, API, workload, what the size counts, how many times the work grows with ten times the size, and each interface's usual size.
WORKLOADS: list[tuple[str, str, Workload, str, int, dict[str, int]]] = [
    ("pool-put", "pools", write("put"), "items", 10, {"commands": 20} | dict.fromkeys(CLIENTS, 100)),
    ("pool-put-all", "pools", write("put-all"), "items", 10, dict.fromkeys(CLIENTS, 3000)),
    ("pool-list", "pools", list_all, "items", 10, dict.fromkeys(("commands", *CLIENTS), 3000)),
    ("pool-delete", "pools", delete, "items", 10, {"commands": 20} | dict.fromkeys(CLIENTS, 100)),
    ("pool-pending", "pools", pending, "items", 10, {"commands": 10_000}),
    ("pool-explain", "pools", explain, "items", 1, {"commands": 1000}),
    ("pool-search", "pools", search, "items", 10, {"console": 10_000}),
    ("start", "pools", start, "items", 10, dict.fromkeys(CLIENTS, 1000)),
    ("drain", "pools", drain, "items", 10, dict.fromkeys(("commands", *CLIENTS), 500)),
    ("resume", "pools", resume, "items", 1, {"python": 1000, "go": 3000}),
    ("placement", "pools", placement, "workers", 1, {"python": 30, "go": 300}),
    ("routes", "pools", routes, "items", 10, dict.fromkeys(CLIENTS, 1000)),
    ("reports", "pools", reports, "items", 10, dict.fromkeys(CLIENTS, 1000)),
    ("roles", "pools", roles, "roles", 10, {"commands": 3}),
    ("key-put", "keys", write("put"), "keys", 10, dict.fromkeys(ETCD_API, 100)),
    ("key-get", "keys", get, "keys", 10, dict.fromkeys(ETCD_API, 100)),
    ("key-list", "keys", list_all, "keys", 10, dict.fromkeys(ETCD_API, 3000)),
    ("key-delete", "keys", delete, "keys", 10, dict.fromkeys(ETCD_API, 100)),
    ("transactions", "keys", write("create"), "keys", 10, dict.fromkeys(ETCD_API, 100)),
    ("watch", "keys", watch, "events", 10, dict.fromkeys(ETCD_API, 100)),
    ("leases", "keys", leases, "leases", 10, dict.fromkeys(ETCD_API, 30)),
    ("lock", "keys", lock, "waiters", 10, dict.fromkeys(ETCD_API, 20)),
    ("snapshot-save", "keys", save, "keys", 10, {"commands": 11_000}),
    ("snapshot-restore", "keys", restore, "keys", 10, {"commands": 11_000}),
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for flag, purpose in (("quorate", "the binary"), ("etcd", "the directory of etcd, etcdctl and etcdutl"), ("go", "client.go, built")):
        parser.add_argument(f"--{flag}", required=True, type=Path, help=purpose)
    parser.add_argument("--python", default=sys.executable, help="a Python that has Quorate's client")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--smoke", action="store_true", help="use tiny sizes")
    parser.add_argument("rows", nargs="*", default=["*"], help="FEATURE, INTERFACE or FEATURE:INTERFACE, with wildcards")
    options = parser.parse_args()

    @functools.cache
    def milliseconds(system: str, api: str, workload: Workload, interface: str, size: int) -> float:
        server = [options.quorate, "serve"] if system == "quorate" else [options.etcd / "etcd", "--log-level=error"]
        times = []
        for _ in range(options.rounds):
            with Cluster(server, on_loopback("abc")) as cluster:
                cluster.form()
                times.append(workload(Trial(options, cluster, api, interface), inputs(size)))
        return round(statistics.median(times) * 1000, 2)

    def matches(pattern: str, feature: str, interface: str) -> bool:
        return bool(fnmatch.filter([feature, interface, f"{feature}:{interface}"], pattern))

    rows = [(feature, interface) for feature, *_, sizes in WORKLOADS for interface in sizes]
    if unknown := [pattern for pattern in options.rows if not any(matches(pattern, *row) for row in rows)]:
        parser.error(f"no row matches {unknown}; the rows are: {' '.join(map(':'.join, rows))}")
    failed = []
    for feature, api, workload, unit, growth, sizes in WORKLOADS:
        for interface, size in sizes.items():
            if not any(matches(pattern, feature, interface) for pattern in options.rows):
                continue
            size = max(2, size // 100) if options.smoke else size
            record = {"bench": "features", "op": feature, "interface": interface, "size": size, "unit": unit, "work_ratio": growth}
            # etcd needs no proxy, so those rows share the times of its Go client.
            systems = {"quorate": interface} | ({"etcd": interface.replace("proxy", "go")} if api == "keys" else {})
            try:
                times = {f"{name}_ms": [milliseconds(name, api, workload, through, n) for n in (size, 10 * size)] for name, through in systems.items()}
                print(json.dumps(record | times), flush=True)
            except Exception:  # noqa: BLE001
                traceback.print_exc()
                failed.append(f"{feature}:{interface}")
    if failed:
        sys.exit(f"failed rows: {' '.join(failed)}")


if __name__ == "__main__":
    main()
