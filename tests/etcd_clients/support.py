"""A three-replica cluster on loopback, as the tests of real etcd clients see it."""

import json
import subprocess

import launcher
from launcher import fetch, wait_for


class Cluster(launcher.Cluster):
    def urls(self):
        """Those of the running replicas."""
        return [member.url for name, member in self.members.items() if name in self.processes]

    def kill_leader(self):
        def is_leader(name):
            status = json.loads(self.fetch(name, "/v3/maintenance/status", {}))
            return status.get("leader") == status["header"]["member_id"]

        leader = wait_for("a leader", lambda: next(filter(is_leader, self.members), None), OSError)
        self.stop(leader)
        return leader

    def recover_from(self, survivor):
        """Kills the running replicas, and makes a new cluster of a stopped one, which lacks their latest writes."""
        self.stop(*(name for name in self.members if name in self.processes))
        flags = [f"--name={survivor}", f"--data-dir={self.directory / survivor}", "--yes"]
        subprocess.run([self.server[0], "recover", "--force-new-cluster", *flags], check=True, capture_output=True)
        self.start(survivor)
        wait_for("the survivor", lambda: self.fetch(survivor, "/readyz"), OSError)

    def calls(self, method):
        """The completed calls of a gRPC method at all running replicas, by status code."""
        counts = {}
        for url in self.urls():
            for line in fetch(f"{url}/metrics").splitlines():
                if line.startswith("grpc_server_handled_total") and f'grpc_method="{method}"' in line:
                    code, count = line.split('"')[1], float(line.split()[-1])
                    if count:
                        counts[code] = counts.get(code, 0) + count
        return counts
