"""Runs Prometheus with the shipped alert rules. Only the waits of the critical ones are shortened."""

import json
import re
import subprocess
import time
import urllib.parse
from contextlib import contextmanager
from pathlib import Path

import yaml
from launcher import ENVIRONMENT, HOST, Cluster, fetch, free_port, wait_for

REPOSITORY = Path(__file__).parents[2]
# Replaces `for`. It is still several times as long as a failover.
WAIT_SECONDS = 5
# Replaces a range such as `[15m]`.
RANGE_SECONDS = 10
TIMEOUT_SECONDS = 60
# The replicas listen only in the test's own network namespace, so this protects nothing.
WITH_SECRET = ("env", "QUORATE_SECRET=3f9a1c7e5b2d8046a9c1e7f35b2d80463f9a1c7e5b2d8046")


def of_secret(binary, *arguments):
    return subprocess.check_output([*WITH_SECRET, binary, "secret", *arguments], env=ENVIRONMENT, text=True)


def rule_groups():
    return yaml.safe_load((REPOSITORY / "deploy/prometheus/alerts.yaml").read_text())["groups"]


def rules_of(groups):
    return [rule for group in groups for rule in group["rules"]]


def is_critical(rule):
    return rule["labels"]["severity"] == "critical"


def shortened_groups():
    groups = rule_groups()
    for rule in filter(is_critical, rules_of(groups)):
        rule["expr"] = re.sub(r"\[\d+[smh]\]", f"[{RANGE_SECONDS}s]", rule["expr"])
        if "for" in rule:
            rule["for"] = f"{WAIT_SECONDS}s"
    return groups


class Prometheus:
    def __init__(self, address, target_count):
        self.address, self.target_count = address, target_count

    def get(self, path, **parameters):
        return json.loads(fetch(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]

    def query(self, expression):
        return self.get("query", query=expression)["result"]

    def wait_until(self, expression):
        return wait_for(expression, lambda: self.query(expression), OSError, timeout=TIMEOUT_SECONDS, pause=0.5)

    def wait_until_firing(self, alert):
        """Returns the alert's labels."""
        [series] = self.wait_until(f'ALERTS{{alertname="{alert}", alertstate="firing"}}')
        return series["metric"]

    def wait_until_clear(self, stopped_targets=0):
        """Waits until no critical alert is even pending. A failed scrape also clears an alert, so that does not count."""
        scraped = f"count(min_over_time(up[3s]) == 1) == {self.target_count - stopped_targets}"
        self.wait_until(f'{scraped} unless on () count_over_time(ALERTS{{severity="critical"}}[2s])')

    def let_pending_alerts_fire(self):
        time.sleep(WAIT_SECONDS + 2)

    def fired(self):
        """The critical alerts that have fired since the start, however briefly."""
        series = self.query('count_over_time(ALERTS{severity="critical", alertstate="firing"}[1h])')
        return {each["metric"]["alertname"] for each in series}

    def check_rules(self):
        rules = rules_of(self.get("rules")["groups"])
        assert len(rules) == len(rules_of(rule_groups()))
        for rule in rules:
            assert rule["health"] == "ok", rule
            for alert in rule["alerts"]:
                assert "error expanding template" not in json.dumps(alert), alert


@contextmanager
def monitor(binary, replicas, proxies=(), *, expected):
    """Scrapes these addresses with the shipped jobs. Exactly the `expected` critical alerts must fire within the `with` block."""
    targets = {"quorate": list(replicas), "proxy-quorate": list(proxies)}
    shipped = yaml.safe_load((REPOSITORY / "deploy/prometheus/scrape.yaml").read_text())["scrape_configs"]
    jobs = [job for job in shipped if job["job_name"] in targets]
    for job in jobs:
        job.update(scrape_interval="1s", static_configs=[{"targets": targets[job["job_name"]]}])
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yaml"],
        "scrape_configs": jobs,
    }
    prometheus = Prometheus(f"{HOST}:{free_port()}", len(replicas) + len(proxies))
    with Cluster([], {}) as host:
        (host.directory / "prometheus.yml").write_text(yaml.safe_dump(config))
        (host.directory / "alerts.yaml").write_text(yaml.safe_dump({"groups": shortened_groups()}))
        (host.directory / "quorate-viewer.password").write_text(of_secret(binary, "password", "viewer"))
        (host.directory / "quorate.crt").write_text(of_secret(binary, "ca"))
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={prometheus.address}"]
        host.spawn("prometheus", ["prometheus", *flags, "--log.level=warn"], cwd=host.directory)
        prometheus.wait_until(f"count(count_over_time(up[1m]) > 1 and up == 1) == {prometheus.target_count}")
        yield prometheus
        prometheus.check_rules()
        assert prometheus.fired() == set(expected), f"{prometheus.fired()} fired, instead of {expected}"
