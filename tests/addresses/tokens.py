"""Terms, epochs, ids and revisions rise across restores, recoveries and forks. Usage: tokens.py BINARY_OF_AN_OLDER_RELEASE"""

import json
import re
import subprocess
import sys

from hosts import TIMEOUT, Cluster, until


def tokens(cluster):
    """The term, the epoch and session id of a new worker, which does not wait for a leader, and the revision."""
    line = f"timeout {TIMEOUT} quorate worker --kind data -o json --seeds {cluster.ips['n1']}"
    with subprocess.Popen(line.split(), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as worker:
        epoch = next(filter(None, (json.loads(event).get("epoch") for event in worker.stdout)))
        sessions = cluster.run(f"quorate sessions list -o json --seeds {cluster.ips['n1']}")
        worker.terminate()
    header = until("a put", lambda: cluster.call("n1", "kv/put", key="AA=="))["header"]
    return int(header["raft_term"]), epoch, max(map(int, re.findall(r'"session_id": ?(\d+)', sessions))), int(header["revision"])


def restore(cluster, backup, names):
    for name in names:
        cluster.set_aside(name)
        cluster.run(f"quorate snapshot restore {backup} --name {name} --replicas {cluster.listed()} --data-dir {name}")
    cluster.start(*names)


def main(older_release):
    with Cluster("ips", 3, older_release) as cluster:
        seen = [(0, 0, 0, 0)]

        def check(step):
            now = tokens(cluster)
            print(f"{step}: term {now[0]}, epoch {now[1]}, id {now[2]}, revision {now[3]}", flush=True)
            assert all(old < new < 2**53 for old, new in zip(seen[-1], now, strict=True))
            seen.append(now)

        def run(command):
            cluster.wait_until_all_serve()
            cluster.run(f"quorate {command} --seeds {cluster.ips['n1']}")

        cluster.form()
        run("snapshot save old.snap")
        run("leader transfer")
        check("the original")
        cluster.program = "quorate"
        for step in ("an older release's backup", "the same backup again"):
            cluster.stop(*cluster.voters)
            restore(cluster, "old.snap", cluster.voters)
            check(step)

        run("snapshot save new.snap")
        cluster.stop(*cluster.voters)
        cluster.run("mkdir copies && cp -a n1 n2 n3 copies")
        restore(cluster, "old.snap", ["n1", "n2"])
        check("the older backup on two of three replicas")
        cluster.stop("n1", "n2")
        restore(cluster, "new.snap", ["n1", "n2"])
        check("two of three replicas")
        restore(cluster, "new.snap", ["n3"])
        cluster.wait_until_all_serve()
        check("the third, later")

        cluster.stop(*cluster.voters)
        cluster.set_aside("n1")
        cluster.run("cp -a copies/n1 . && quorate recover --force-new-cluster --name n1 --data-dir n1 --yes")
        cluster.start("n1")
        check("a recovery")

        cluster.stop("n1")
        cluster.ips = {name: next(cluster.free_ips) for name in cluster.voters}
        for name in cluster.voters:
            cluster.set_aside(name)
            cluster.run(f"cp -a copies/{name} .")
            cluster.run(f"quorate fork --from n1 --name {name} --replicas {cluster.listed()} --data-dir {name} --yes")
        cluster.start(*cluster.voters)
        check("a fork")


if __name__ == "__main__":
    main(sys.argv[1])
