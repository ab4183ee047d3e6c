"""etcdctl's load checks. Their verdict on speed depends on the machine, so only errors count."""

import os
import re
import subprocess


def check(cluster, name):
    command = [f"{os.environ['QUORATE_ETCD_BIN']}/etcdctl", "--endpoints", ",".join(cluster.urls()), "check", name]
    output = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout
    verdicts = re.findall(r"(?:PASS|FAIL|Error|Slowest|Stddev).*", output)
    print(f"check {name}:", *verdicts, sep="\n  ")
    assert not re.search("error", output, re.IGNORECASE), verdicts
    return "\n".join(verdicts)


def run(cluster):
    assert "Throughput" in check(cluster, "perf")
    before = cluster.calls("Put")
    assert "PASS: Approximate system memory used" in check(cluster, "datascale")
    after = cluster.calls("Put")
    assert list(after) == ["OK"] and before["OK"] > 0, after
    assert after["OK"] - before["OK"] == 10_000, (before, after)
