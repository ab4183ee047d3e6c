"""SIGTERM ends a replica's feeds and then its process, even if a client stalls. Usage, as root: stop.py TICKETS"""

import asyncio
import http.client
import json
import socket

from shop import Shop

# Only a hanging replica reaches it.
TIMEOUT_SECONDS = 60
GAVE_UP = "some requests have not ended"


def open_feed(address: str, position: str | None) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection(address, 8080, timeout=TIMEOUT_SECONDS)
    connection.request("GET", "/feed", headers={"Last-Event-ID": position} if position else {})
    return connection.getresponse()


def next_event(feed: http.client.HTTPResponse) -> dict[str, str]:
    return dict(line.decode().strip().split(": ", 1) for line in iter(feed.readline, b"\n"))


def stop(shop: Shop, host: int) -> str:
    """Returns the replica's log."""
    name = shop.hosts.names[host]
    shop.processes[name].terminate()
    assert shop.processes[name].wait(TIMEOUT_SECONDS) == 0
    log = shop.log(name)
    assert "replica stopped" in log, log
    return log


with Shop() as shop:
    asyncio.run(shop.settle())
    first, second, _ = shop.hosts.addresses
    feed = open_feed(first, None)
    snapshot = next_event(feed)
    assert (snapshot["event"], snapshot["data"]) == ("snapshot", "{}"), snapshot
    assert GAVE_UP not in stop(shop, 0)
    feed.read()

    shop.request("POST", "while-away")
    changes = next_event(open_feed(second, snapshot["id"]))
    assert (changes["event"], json.loads(changes["data"])) == ("changes", {"concert": 1}), changes

    with socket.create_connection((second, 8080), TIMEOUT_SECONDS) as stalled:
        stalled.sendall(b"POST /tickets/concert HTTP/1.1\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
        assert b"100 Continue" in stalled.recv(100)
        assert GAVE_UP in stop(shop, 1)
    print("a feed ended with its replica and resumed at another; a stalled client only delayed the stop")
