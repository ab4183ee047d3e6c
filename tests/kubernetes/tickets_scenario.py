"""examples/tickets as a StatefulSet: it is upgraded to a build with changed types, and rolled back, under keyed orders."""

import http.client
import json
import os
import random
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cluster import fails
from namespace import ROOT, TIMEOUT_S, Namespace
from release import BACKUPS, Release

BUYERS = 4
# The texts of `Unsupported`, and of a response that a build cannot read.
TYPE_ERRORS = ("cannot decode", "has no command")


class Buyers:
    """They call through the Service, and repeat an order with its key until it has a ticket."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.numbers: dict[str, int] = {}
        self.failures: Counter[str] = Counter()
        # The builds of the called replica and of the leader, for each new order.
        self.paths: set[str] = set()
        self.done = threading.Event()

    def request(self, method: str, key: str = "") -> Any:
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            connection = http.client.HTTPConnection(self.address, timeout=20)
            try:
                connection.request(method, "/tickets/concert", json.dumps({"holder": key}), {"Idempotency-Key": key})
                response = connection.getresponse()
                text = response.read().decode()
                if response.status == 200:
                    return json.loads(text)
                assert response.status in (503, 504), (response.status, text)
                assert not any(error in text for error in TYPE_ERRORS), text
                self.failures[text] += 1
            except (OSError, http.client.HTTPException) as error:
                self.failures[type(error).__name__] += 1
            finally:
                connection.close()
            time.sleep(0.1)
        raise AssertionError(f"no replica served the request: {self.failures}")

    def repeat(self, key: str) -> None:
        ticket = self.request("POST", key)
        assert (ticket["number"], ticket["holder"]) == (self.numbers[key], key), (key, ticket)

    def buy(self) -> None:
        while not self.done.wait(0.3):
            key = os.urandom(8).hex()
            ticket = self.request("POST", key)
            self.numbers[key] = ticket["number"]
            # Only the second build returns a row, and it is 0 if the leader has not set one.
            self.paths.add("first" if "row" not in ticket else "second to second" if ticket["row"] else "second to first")
            self.repeat(random.choice(list(self.numbers)))


def install(namespace: Namespace, release: Release) -> None:
    """Installs the chart with the values that the manual shows."""
    values = namespace.directory / "values.yaml"
    values.write_text((ROOT / "docs/build/http-service.md").read_text().split("```yaml")[1].split("```")[0])
    release.install(*BACKUPS, flags=[f"--values={values}"])


def change_releases(namespace: Namespace, release: Release, buyers: Buyers) -> None:
    def wait_for_orders() -> None:
        count = len(buyers.numbers)
        namespace.wait("more orders have tickets", lambda: buyers.done.is_set() or len(buyers.numbers) > count + 20)

    wait_for_orders()
    for change, tag in ((lambda: release.upgrade("image.tag=0.2.0"), "0.2.0"), (release.rollback, "0.1.0")):
        old = list(namespace.pods.values())
        change()
        namespace.wait_ready(3, replaced=old)
        images = {namespace.get("pod", name)["spec"]["containers"][0]["image"] for name in namespace.pods}
        assert images == {f"tickets:{tag}"}, images
        wait_for_orders()


def scenario(namespace: Namespace) -> None:
    release = Release(namespace)
    install(namespace, release)
    namespace.wait_for_dns()
    # The chart's Jobs can use the client port, and a client without a login cannot.
    release.test()
    release.back_up("backup")
    denial = fails(lambda: namespace.kubectl("exec", "quorate-0", "--", "env", "-u", "QUORATE_SECRET_FILE", "quorate", "table", "list"))
    assert "log in" in denial or "login" in denial, denial

    buyers = Buyers(namespace.get("service", "quorate-program")["spec"]["clusterIP"])
    with ThreadPoolExecutor(BUYERS) as threads:
        buying = [threads.submit(buyers.buy) for _ in range(BUYERS)]
        for buyer in buying:
            buyer.add_done_callback(lambda _: buyers.done.set())
        try:
            change_releases(namespace, release, buyers)
        finally:
            buyers.done.set()
            for buyer in buying:
                buyer.result()
    for key in buyers.numbers:
        buyers.repeat(key)
    assert sorted(buyers.numbers.values()) == list(range(1, buyers.request("GET") + 1)), "an order did not count exactly once"
    assert buyers.paths == {"first", "second to first", "second to second"}, buyers.paths
    print(f"passed: {len(buyers.numbers)} orders counted once each; failed attempts: {dict(buyers.failures)}")


def main(directory: str) -> None:
    namespace = Namespace("tickets", Path(directory))
    try:
        scenario(namespace)
    finally:
        namespace.save_diagnostics()
        namespace.close()


main(*sys.argv[1:])
