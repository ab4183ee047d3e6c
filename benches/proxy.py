#!/usr/bin/env python3
"""Measures what `quorate proxy` costs: the time of a put beside one sent to a follower, and idle memory beside etcd's."""

import argparse
import json
import re
import socket
import statistics
import struct
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests/launcher"))
from launcher import HOST, Cluster, fetch, free_port, on_loopback, wait_for

DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
END_STREAM = ACK = 1
END_HEADERS = 4
STRETCHES = 20
PUTS_PER_STRETCH = 250
IDLE_SECONDS = 10


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload


class Client:
    """Just enough HTTP/2 for a put. A gRPC library's own time would make the two paths look more alike."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((HOST, port), timeout=10)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")
        window = frame(WINDOW_UPDATE, 0, 0, struct.pack("!I", 1 << 30))
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0) + window)
        self.stream = -1
        fields = {":method": "POST", ":scheme": "http", ":authority": HOST, ":path": "/etcdserverpb.KV/Put"}
        fields |= {"content-type": "application/grpc", "te": "trailers"}
        self.headers = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in fields.items()).encode()
        # A PutRequest with a value of 256 bytes.
        message = b"\x0a\x03key\x12\x80\x02" + bytes(256)
        self.body = struct.pack("!BI", 0, len(message)) + message

    def put(self) -> float:
        """Returns the time that it took, in seconds."""
        self.stream += 2
        request = frame(HEADERS, END_HEADERS, self.stream, self.headers) + frame(DATA, END_STREAM, self.stream, self.body)
        has_response, began = False, time.perf_counter()
        self.socket.sendall(request)
        while True:
            head = self.reader.read(9)
            kind, flags = head[3:5]
            payload = self.reader.read(int.from_bytes(head[:3], "big"))
            if kind in (SETTINGS, PING) and not flags & ACK:
                self.socket.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
            has_response |= kind == DATA
            if kind == HEADERS and flags & END_STREAM:
                if not has_response:
                    raise RuntimeError("a put failed")
                return time.perf_counter() - began


def resident_mb(pid: int) -> float:
    (kib,) = re.findall(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return round(int(kib) * 1024 / 1e6, 1)


def measure(cluster: Cluster, etcd: Path) -> dict[str, float]:
    def etcdctl(*arguments: str) -> str:
        return subprocess.check_output([etcd / "etcdctl", "--endpoints", cluster.seeds, *arguments], text=True)

    cluster.form()
    clients, proxy_port = [member.client_port for member in cluster.members.values()], free_port()
    proxy = cluster.spawn("proxy", [cluster.server[0], "proxy", f"--listen={HOST}:{proxy_port}", f"--seeds={cluster.seeds}"])
    with Cluster([etcd / "etcd"], on_loopback(["etcd"]), snapshot_count=10000) as single:
        single.form()
        wait_for("the proxy", lambda: fetch(f"http://{HOST}:{proxy_port}/readyz"), OSError)
        time.sleep(IDLE_SECONDS)
        memory = {"idle_proxy_mb": resident_mb(proxy.pid), "idle_etcd_mb": resident_mb(single.processes["etcd"].pid)}

    def in_use() -> int:
        (node,) = re.findall(r"^quorate_proxy_replica (\d+)$", fetch(f"http://{HOST}:{proxy_port}/metrics"), re.MULTILINE)
        return int(node)

    # Both paths go to the same follower.
    follower = in_use()
    ids = [member["Status"]["header"]["member_id"] for member in json.loads(etcdctl("endpoint", "status", "-w", "json"))]
    etcdctl("move-leader", f"{ids[ids.index(follower) - 1]:x}")
    paths = [Client(clients[ids.index(follower)]), Client(proxy_port)]
    times: list[list[float]] = [[], []]
    for _ in range(STRETCHES):
        for client, taken in zip(paths, times, strict=True):
            taken += [client.put() for _ in range(PUTS_PER_STRETCH)]
    if in_use() != follower:
        raise RuntimeError("the proxy switched to another replica")
    direct, proxied = map(statistics.median, times)
    return {"follower_us": round(direct * 1e6), "proxy_us": round(proxied * 1e6), "ratio": round(proxied / direct, 2), **memory}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, type=Path, help="the binary")
    parser.add_argument("--etcd", required=True, type=Path, help="the directory of etcd and etcdctl")
    arguments = parser.parse_args()
    with Cluster([arguments.quorate.resolve(), "serve"], on_loopback("abc")) as cluster:
        print(json.dumps(measure(cluster, arguments.etcd.resolve())))


if __name__ == "__main__":
    main()
