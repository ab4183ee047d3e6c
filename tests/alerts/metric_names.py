"""Checks that the metrics in the alert rules and the dashboard exist."""

import json
import re

from prometheus import REPOSITORY, rule_groups, rules_of

# A replica exports these only during a problem. The tests of the commands and of embedding cause those problems.
ONLY_DURING_A_PROBLEM = {"quorate_sick_worker_info", "quorate_program_problem_info"}
# The metrics of kube-state-metrics.
FOREIGN_PREFIX = "kube_cronjob_"
# Label matchers, ranges, lists of labels, functions and operators.
NOT_A_METRIC = re.compile(
    r"\{[^}]*\}|\[[^\]]*\]|\b(?:by|without|on|ignoring|group_left|group_right) *\([^)]*\)"
    r"|\b\w+\b(?= *(?:\(|by\b|without\b))|\b(?:and|or|unless|offset|bool)\b"
)


def dashboard_queries(node):
    if isinstance(node, dict):
        if "expr" in node:
            yield node["expr"]
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from dashboard_queries(child)


def check(prometheus):
    dashboard = list(dashboard_queries(json.loads((REPOSITORY / "deploy/grafana/quorate.json").read_text())))
    assert dashboard
    for query in dashboard:
        # Prometheus responds with an error if it cannot evaluate the query.
        prometheus.query(re.sub(r"\$(job|namespace)", ".*", query).replace("$__rate_interval", "1m"))

    queries = dashboard + [rule["expr"] for rule in rules_of(rule_groups())]
    used = {name for query in queries for name in re.findall(r"\b[a-z_]\w*", NOT_A_METRIC.sub(" ", query))}
    exported = set(prometheus.get("label/__name__/values"))
    missing = {name for name in used - exported - ONLY_DURING_A_PROBLEM if not name.startswith(FOREIGN_PREFIX)}
    assert not missing, f"no replica or proxy exports {sorted(missing)}"
    print(f"Prometheus has series of {len(used & exported)} metrics that the rules and the dashboard use")
