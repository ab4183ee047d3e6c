"""An operator's commands, as docs/operate/kubernetes.md gives them, for the Helm release `quorate` in one namespace."""

import json

from cluster import members, voters
from namespace import TIMEOUT_S

CHART = "deploy/helm/quorate"
PREVIOUS_VERSION, PREVIOUS_COMMIT = "0.10.0", "d6987537"
# Backups that run only on request.
BACKUPS = ("backup.enabled=true", "backup.schedule=0 0 29 2 *")


class Release:
    def __init__(self, namespace, chart=CHART):
        self.namespace = namespace
        self.chart = chart

    def install(self, *settings, flags=()):
        self.namespace.run(*self._helm("install", self.chart, self._values(), settings=settings), *flags)
        self.namespace.wait_ready(3)

    def upgrade(self, *settings):
        self.namespace.run(*self._helm("upgrade", self.chart, "--reset-then-reuse-values", settings=settings))

    def start_upgrade(self, *settings):
        return self.namespace.start(*self._helm("upgrade", self.chart, "--reset-then-reuse-values", settings=settings))

    def adopt_copy(self, *settings):
        """Makes copied volumes a cluster of their own, whether the chart is installed or not."""
        recovery = (*settings, "recover.id=drill", "recover.from=quorate-0")
        flags = ("--install", "--take-ownership", "--force-conflicts")
        self.namespace.run(*self._helm("upgrade", self.chart, *flags, self._values(), settings=recovery))
        self.namespace.wait_ready(3)

    def apply(self, *settings):
        """Applies the rendered chart, as Argo CD does."""
        settings = ("reconciler.continuous=true", "secret.existingName=quorate-secret", *settings)
        command = self._helm("template", self.chart, self._values(), settings=settings)
        self.namespace.kubectl("apply", "-f", "-", stdin=self.namespace.run(*command))

    def rollback(self, *revision):
        self.namespace.run(*self._helm("rollback", *revision))

    def uninstall(self):
        self.namespace.run(*self._helm("uninstall"))
        self.namespace.wait_ready(0)

    def test(self):
        self.namespace.run(*self._helm("test"))

    def scale(self, replicas):
        self.upgrade(f"replicas={replicas}")
        # Helm returns only when the membership is right.
        assert members(self.namespace) == voters(replicas)
        self.namespace.wait_ready(replicas)

    def back_up(self, job):
        """Runs the CronJob now, and returns the name of the backup."""
        self.namespace.kubectl("create", "job", job, "--from=cronjob/quorate-backup")
        self.namespace.kubectl("wait", f"job/{job}", "--for=condition=Complete", f"--timeout={TIMEOUT_S}s")
        [report] = [line for line in self.namespace.kubectl("logs", f"job/{job}").splitlines() if line.startswith(b"{")]
        return json.loads(report)["file"].removeprefix("/backup/")

    def _values(self):
        return f"--values={self.chart}/values-dev.yaml"

    def _helm(self, command, *arguments, settings=()):
        options = ["-n", self.namespace.name, f"--timeout={2 * TIMEOUT_S - 10}s", *(f"--set={s}" for s in settings)]
        return ["helm", command, "quorate", *arguments, *options]
