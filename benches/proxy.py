#!/usr/bin/env python3
"""Measures what `quorate proxy` costs: the time of a put beside one sent to a follower, and idle memory beside etcd's."""

import argparse
import json
import re
import socket
import statistics
import struct
import subprocess
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

HOST = "127.0.0.1"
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


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


def page(port: int, path: str) -> str:
    """Waits until the page can be read."""
    deadline = time.monotonic() + 30
    while True:
        try:
            with urllib.request.urlopen(f"http://{HOST}:{port}{path}", timeout=2) as response:
                return str(response.read().decode())
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def resident_mb(pid: int) -> float:
    (kib,) = re.findall(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return round(int(kib) * 1024 / 1e6, 1)


def measure(quorate: str, etcd: Path, directory: str, stack: ExitStack) -> dict[str, float]:
    def start(*command: str) -> subprocess.Popen[bytes]:
        process = stack.enter_context(subprocess.Popen(command, cwd=directory, stderr=subprocess.DEVNULL))
        stack.callback(process.kill)
        return process

    def etcdctl(*arguments: str) -> str:
        return subprocess.check_output([etcd / "etcdctl", "--endpoints", seeds, *arguments], text=True)

    *ports, proxy_port, etcd_port, etcd_peer_port = free_ports(12)
    clients = ports[::3]
    seeds = ",".join(f"{HOST}:{port}" for port in clients)
    replicas = ",".join(f"r{n}={HOST}:{'/'.join(map(str, ports[3 * n : 3 * n + 3]))}" for n in range(3))
    for n in range(3):
        start(quorate, "serve", f"--name=r{n}", f"--data-dir=r{n}", f"--replicas={replicas}", f"--bind={HOST}", "--http=off")
    for port in clients:
        page(port, "/readyz")
    proxy = start(quorate, "proxy", f"--listen={HOST}:{proxy_port}", f"--seeds={seeds}")
    url, peer_url = f"http://{HOST}:{etcd_port}", f"http://{HOST}:{etcd_peer_port}"
    urls = f"--listen-client-urls={url}", f"--advertise-client-urls={url}", f"--listen-peer-urls={peer_url}"
    single = start(str(etcd / "etcd"), *urls, "--snapshot-count=10000")
    page(proxy_port, "/readyz")
    page(etcd_port, "/health")
    time.sleep(IDLE_SECONDS)
    memory = {"idle_proxy_mb": resident_mb(proxy.pid), "idle_etcd_mb": resident_mb(single.pid)}
    single.kill()

    def in_use() -> int:
        (node,) = re.findall(r"^quorate_proxy_replica (\d+)$", page(proxy_port, "/metrics"), re.MULTILINE)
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
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        print(json.dumps(measure(str(arguments.quorate.resolve()), arguments.etcd.resolve(), directory, stack)))


if __name__ == "__main__":
    main()
