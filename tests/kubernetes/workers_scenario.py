"""The Deployment of docs/build/pools.md, beside a running scheduler: a rollout hands every item over."""

import re

from namespace import ROOT


def roll_out_workers(namespace):
    manifest = re.search(r"```yaml\n(.*?)```", (ROOT / "docs/build/pools.md").read_text(), re.DOTALL)[1]

    def workers():
        return {pod["metadata"]["name"] for pod in namespace.get("pods", "--selector=app=workers")["items"]}

    def owners():
        items = namespace.kubectl("exec", "quorate-0", "--", "quorate", "pool", "items", "shards").decode()
        return set(re.findall(r"workers-[\w-]+", items))

    def settle():
        namespace.kubectl("rollout", "status", "deployment/workers")
        namespace.wait("three pods own items", lambda: len(pods := workers()) == 3 and owners() == pods, interval=2)
        return workers()

    namespace.kubectl("apply", "-f", "-", stdin=manifest.encode())
    before = settle()
    namespace.kubectl("rollout", "restart", "deployment/workers")
    assert settle().isdisjoint(before)
    print("passed: the manual's workers took over in a rollout")
