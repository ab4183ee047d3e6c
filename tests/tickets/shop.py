"""Three replicas of examples/tickets, each on a host of its own, and buyers who repeat an order until it has a ticket."""

import http.client
import itertools
import json
import random
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "benches/netns"))
from cluster import Cluster
from hosts import Hosts, isolate_benchmark


class Shop(Cluster):
    def __init__(self, *flags, event="concert"):
        isolate_benchmark()
        directory = Path(tempfile.mkdtemp(prefix="quorate-tickets-"))
        super().__init__("quorate", Path(sys.argv[1]).absolute(), Hosts(), directory, flags=("--listen=0.0.0.0:8080", *flags))
        self._is_temporary, self._event = True, event
        self.failures, self._keys, self._closed, self._buyers = Counter(), itertools.count(), threading.Event(), []

    def __exit__(self, *error):
        self._closed.set()
        super().__exit__(*error)

    def request(self, method, key=None):
        """As a browser behind a load balancer would: any replica, and another after each failure."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            connection = http.client.HTTPConnection(random.choice(self.hosts.addresses), 8080, timeout=1)
            try:
                connection.request(method, f"/tickets/{self._event}", headers={"Idempotency-Key": key} if key else {})
                response = connection.getresponse()
                if response.status == 200:
                    return json.load(response)
                assert response.status in (503, 504), response.read()
                self.failures[response.status] += 1
            except (OSError, http.client.HTTPException) as error:
                self.failures[type(error).__name__] += 1
            finally:
                connection.close()
            time.sleep(0.01)
        raise AssertionError("no replica served the request")

    def start_buyers(self, count, interval):
        def buy():
            numbers, began = [], time.monotonic()
            while not self._closed.wait(began + len(numbers) * interval - time.monotonic()):
                key = f"order-{next(self._keys)}"
                ticket = self.request("POST", key)
                assert random.random() > 0.2 or self.request("POST", key) == ticket
                numbers.append(ticket["number"])
            return numbers

        threads = ThreadPoolExecutor(count)
        self._buyers = [threads.submit(buy) for _ in range(count)]

    def check_sales(self):
        self._closed.set()
        numbers = sorted(number for buyer in self._buyers for number in buyer.result())
        assert numbers and numbers == list(range(1, self.request("GET") + 1)), "an order did not count exactly once"
        print(f"{len(numbers)} orders counted once each; failed attempts: {dict(self.failures)}")
