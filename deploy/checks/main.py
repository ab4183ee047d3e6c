"""All checks in their order; see deploy/check."""

import sys
import tempfile

import files
import kubernetes
import milvus
import running
from report import Report


def main(binary):
    report = Report()
    print("files")
    environments = kubernetes.check(report)
    kubernetes.helm(report, binary)
    services, services_milvus, health = files.compose(report)
    files.unit(report, binary)
    files.dockerfiles(report)
    metrics = files.prometheus(report)
    print("with the binary")
    with tempfile.TemporaryDirectory() as directory:
        running.settings(report, binary, directory)
        for name, replicas in environments.items():
            running.pods(report, binary, name, replicas, directory)
        running.names(report, binary, [*services.values(), *services_milvus.values(), *sum(environments.values(), [])])
        running.group(report, binary, "compose", services, health, metrics, directory)
        running.group(report, binary, "compose with milvus", services_milvus, health, {}, directory)
    for claim, problems in milvus.checks(binary).items():
        found = list(problems)
        if report.check(not found, "; ".join(found)):
            report.say(claim)
    return report.end()


sys.exit(main(sys.argv[1]))
