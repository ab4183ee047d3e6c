"""The Helm chart: it renders, rejects bad values, and agrees with the kustomize files. Each check yields its problems."""

import base64
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped, unused-ignore]

Object = dict[str, Any]

CHART = Path("deploy/helm/quorate")
GENERATED = ["kubernetes/base/quorate.yaml", "helm/quorate/files/alerts.yaml"]

# The values that each kustomize directory stands for.
OVERLAYS = {
    "base": [],
    "dev": [f"--values={CHART}/values-dev.yaml"],
    "five": ["--set=replicas=5"],
    "milvus": [f"--values={CHART}/values-milvus.yaml"],
    "one-zone": ["--set=placement.spreadOverZones=false,settings.profile=lan"],
}

# Together with the above, these reach every template.
FEATURES = {
    "restore, TLS and auth": [
        "--set=restore.id=1,restore.file=a.snap,backup.enabled=true",
        "--set=tls.secretName=a,tls.clientSecretName=b,auth.rootSecretName=c,monitoring.serviceMonitor=true,monitoring.login=true",
    ],
    "recovery and operators": [
        "--set=recover.id=a,recover.from=quorate-1,tls.certManager.issuerRef.name=a",
        "--set=monitoring.serviceMonitor=true,monitoring.alerts=true,monitoring.labels.a=b",
    ],
    "a program's variables and files": [
        "--set=extraEnv[0].name=NAME,extraEnv[0].value=b,envFrom[0].secretRef.name=a",
        "--set=extraVolumes[0].name=a,extraVolumes[0].secret.secretName=a",
        "--set=extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/var/lib/quorate-files",
    ],
    "a program's ports": [
        "--set=extraPorts[0].name=api,extraPorts[0].port=8080,extraPorts[0].servicePort=80",
        "--set=extraPorts[1].name=on,extraPorts[1].port=8081,programService.type=NodePort,programService.annotations.a=b",
    ],
    "open ports": ["--set=openPeerPort=true,openClientPort=true,auth.requireLogin=false"],
    "the operators' port": ["--set=operatorPort=true,backup.enabled=true,monitoring.serviceMonitor=true"],
    "placement and policy": [
        "--set=placement.nodeSelector.a=b,placement.tolerations[0].operator=Exists,placement.priorityClassName=a",
        "--set=image.pullSecrets[0]=a,storage.className=a,podAnnotations.a=b,reconciler.continuous=true,secret.existingName=a",
        "--set=networkPolicy.clientsFrom[0].podSelector.matchLabels.a=b,backup.enabled=true,backup.existingClaim=a",
    ],
}

# Bad values, and what the error must mention.
REJECTED = {
    "replicas=4": "replicas",
    "replica=5": "replica",
    "nameOverride=Meta": "nameOverride",
    f"fullnameOverride={'a' * 38}": "too long",
    "global.imageRegistry=1": "imageRegistry",
    "global.imagePullSecrets[0].secret=a": "imagePullSecrets",
    "command=scheduler": "command",
    "args=serve": "args",
    "extraPorts[0].name=api": "port",
    "extraPorts[0].name=API,extraPorts[0].port=80": "name",
    "extraPorts[0].name=http,extraPorts[0].port=80": "the name http is taken",
    "extraPorts[0].name=api,extraPorts[0].port=2380": "the port 2380 is taken",
    "extraPorts[0].name=a,extraPorts[0].port=80,extraPorts[1].name=b,extraPorts[1].port=81,extraPorts[1].servicePort=80": "servicePort 80",
    "networkPolicy.privateClientPort=true,networkPolicy.enabled=false": "needs networkPolicy.enabled",
    "operatorPort=true,networkPolicy.enabled=false": "needs networkPolicy.enabled",
    "operatorPort=true,extraPorts[0].name=api,extraPorts[0].port=2381": "the port 2381 is taken",
    "operatorPort=true,extraPorts[0].name=operators,extraPorts[0].port=80": "the name operators is taken",
    "settings.operator_address=:2381": "use operatorPort",
    "extraEnv[0].name=QUORATE_OPERATOR_ADDRESS": "set by the chart",
    "settings.open_peer_port=true": "use openPeerPort",
    "settings.open_client_port=true": "use openClientPort",
    "settings.secret=a": "set by the chart",
    "extraEnv[0].name=QUORATE_SECRET": "set by the chart",
    "secret.rotation=next": "rotation",
    "secret.rotation=add,secret.existingName=a": "the chart's own Secret",
    "reconciler.continuous=true": "deploy/kubernetes/secrets quorate",
    "extraEnv.A=b": "extraEnv",
    "extraEnv[0].name=A,extraEnv[0].value=1": "string",
    "extraEnv[0].name=QUORATE_DATA_DIR": "set by the chart",
    "extraEnv[0].name=QUORATE_PROFILE": "set by the chart",
    "extraEnv[0].name=NAMESPACE": "set by the chart",
    "envFrom[0].secret=a": "envFrom",
    "extraVolumes[0].name=data": "is taken",
    "extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a": "not in extraVolumes",
    "extraVolumes[0].name=a,extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/var/lib/quorate/data/": "would hide",
    "stopDelaySeconds=null": "stopDelaySeconds",
    "stopDelaySeconds=-1": "stopDelaySeconds",
    "stopDelaySeconds=15s": "stopDelaySeconds",
    "storage.size=20": "size",
    "resources.limits.memory=2": "memory",
    "backup.keep=0": "keep",
    "backup.schedule=hourly": "schedule",
    "leaderPriorities={high}": "leaderPriorities",
    "leaderPriorities={1},settings.leader_priority=1": "either",
    "settings.profile=wan": "profile",
    "settings.data_dir=/var/lib/quorate": "set by the chart",
    "tls.secretName=a,tls.certManager.issuerRef.name=b": "only one",
    "tls.clientSecretName=a": "needs tls.secretName",
    "settings.tls.cert=a": "set by the chart",
    "settings.auth.client_cert_user=true": "needs tls.clientSecretName",
    "restore.id=a": "needs restore.file",
    "restore.file=a,backup.enabled=true": "needs restore.id",
    "recover.from=quorate-0": "needs recover.id",
    "restore.id=a,restore.file=b": "needs a claim",
    "recover.id=a": "needs recover.from",
    "recover.id=a,recover.from=quorate-3": "beyond replicas",
    "restore.id=a,recover.id=b": "only one",
}

# What `kubectl apply` cannot change in an existing installation.
LABELS = {"app.kubernetes.io/name": "quorate"}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "20Gi"}}}
IMMUTABLE = {
    "serviceName": "quorate-peers",
    "podManagementPolicy": "Parallel",
    "selector": {"matchLabels": LABELS},
    "volumeClaimTemplates": [{"metadata": {"name": "data", "labels": LABELS}, "spec": CLAIM}],
}


def helm(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["helm", *arguments], capture_output=True, text=True, check=False)


def parse(text: str) -> list[Object]:
    return [each for each in yaml.safe_load_all(text) if each]


def render(arguments: list[str]) -> list[Object]:
    """Renders the chart as for an installation, in which Helm knows the cluster's kinds."""
    result = helm("template", "quorate", str(CHART), "--api-versions=v1/Pod", *arguments)
    if result.returncode != 0:
        raise SystemExit(f"the chart does not render with {arguments}: {result.stderr}")
    return parse(result.stdout)


def stateful_set(objects: list[Object]) -> Object:
    spec: Object = next(each["spec"] for each in objects if each["kind"] == "StatefulSet")
    return spec


def named(objects: list[Object], kind: str, name: str) -> Object:
    return next(each for each in objects if (each["kind"], each["metadata"]["name"]) == (kind, name))


def lint() -> Iterator[str]:
    result = helm("lint", "--strict", str(CHART))
    if result.returncode != 0:
        yield result.stdout


def bad_values() -> Iterator[str]:
    for values, reason in REJECTED.items():
        result = helm("template", "quorate", str(CHART), f"--set={values}")
        if result.returncode == 0 or reason not in result.stderr:
            yield f"{values} is not rejected with '{reason}': {result.stderr.strip()}"


def generated_files() -> Iterator[str]:
    with tempfile.TemporaryDirectory() as directory:
        copy = shutil.copytree("deploy", Path(directory, "deploy"))
        subprocess.run([copy / "helm/generate"], check=True)
        for name in GENERATED:
            if parse((copy / name).read_text()) != parse(Path("deploy", name).read_text()):
                yield f"deploy/{name} is out of date; run deploy/helm/generate"


def scaling() -> Iterator[str]:
    three, five = (stateful_set(render([f"--set=replicas={count}"])) for count in (3, 5))
    if three["template"] != five["template"]:
        yield "scaling changes the pod template, so it restarts the pods"


def rebuild_key() -> Iterator[str]:
    """A key that changed with the chart would repeat a restore whose values were left set."""
    for flag in ("--set", "--set-string", "--set-json"):
        values = [f"{flag}=restore.id=20261226", "--set=restore.file=x,backup.enabled=true"]
        key = stateful_set(render(values))["template"]["metadata"]["annotations"]["quorate/rebuild-name"].partition(".")[0]
        if key != "restore-1c6788664392":
            yield f"the key of a restore has changed to {key}, with {flag}"


def backup_claim() -> Iterator[str]:
    """A backup has each current value twice, and a new one is written before the oldest is deleted."""
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    (claim,) = (each for each in render(["--set=backup.enabled=true"]) if each["kind"] == "PersistentVolumeClaim")
    size = claim["spec"]["resources"]["requests"]["storage"]
    quota_gib = (int(values["resources"]["limits"]["memory"].removesuffix("Gi")) - 0.25) / 3
    needed_gib = (values["backup"]["keep"] + 1) * 2 * quota_gib
    if int(size.removesuffix("Gi")) < needed_gib:
        yield f"the claim has {size}, and the backups can need {needed_gib:.1f}Gi"


def plain_manifests() -> Iterator[str]:
    """The output of `helm template` is applied whole."""
    result = helm("template", "quorate", str(CHART), "--set=reconciler.continuous=true,secret.existingName=a")
    if result.returncode != 0:
        yield result.stderr
    for each in parse(result.stdout):
        if "helm.sh/hook" in each["metadata"].get("annotations", {}):
            yield f"helm template prints the hook {each['metadata']['name']}"
    if not any(each["kind"] == "Pod" for each in render([])):
        yield "an installation has no test"


def stable_render() -> Iterator[str]:
    """Argo CD renders the chart again for each sync, and cannot look the live Secret up."""
    for values in ([], ["--set=secret.rotation=add"], *FEATURES.values()):
        if (objects := render(values)) != render(values) or any(each["kind"] == "Secret" and {"data", "stringData"} & each.keys() for each in objects):
            yield f"with {values}, a render without a cluster has a Secret's data or changes"


def printed_secrets(binary: str) -> Iterator[str]:
    """The script gives workers the login that the binary derives, from a new secret and from a list."""
    with tempfile.NamedTemporaryFile("w") as file:
        print(f"{'0123456789abcdef' * 2}\r\n{'fedcba9876543210' * 2}", file=file, flush=True)
        for arguments, count in (([], 1), ([file.name], 2)):
            objects = parse(subprocess.check_output(["deploy/kubernetes/secrets", "quorate", *arguments], text=True))
            data = {key: base64.b64decode(value).decode() for each in objects for key, value in each["data"].items()}
            login = subprocess.check_output([binary, "secret", "login", "worker"], env={"QUORATE_SECRET": data["secret"]}, text=True)
            if login.strip() != f"{data['username']}:{data['password']}" or len(data["secret"].split()) != count:
                yield f"with {arguments}, deploy/kubernetes/secrets prints {data}"


def nested_settings() -> Iterator[str]:
    spec = stateful_set(render([r"--set=settings.lease\.orphan_grace=1s", "--set=settings.lease.orphan_grace=3s"]))
    variables = spec["template"]["spec"]["containers"][0]["env"]
    values = [each["value"] for each in variables if each["name"] == "QUORATE_LEASE_ORPHAN_GRACE"]
    if values != ["3s"]:
        yield f"--set settings.lease.orphan_grace=3s gives {values}"


def leader_priorities() -> Iterator[str]:
    spec = stateful_set(render(["--set=leaderPriorities={2,0,-1}"]))
    variables = spec["template"]["spec"]["containers"][0]["env"]
    values = [each["value"] for each in variables if each["name"] == "QUORATE_LEADER_PRIORITY"]
    if values != ["quorate-0=2,quorate-1=0,quorate-2=-1"]:
        yield f"--set leaderPriorities={{2,0,-1}} gives {values}"


def stop_delay() -> Iterator[str]:
    for delay in (0, 100):
        spec = stateful_set(render([f"--set=stopDelaySeconds={delay},terminationGracePeriodSeconds=40"]))
        pod = spec["template"]["spec"]
        hook = {"preStop": {"exec": {"command": ["sleep", str(delay)]}}} if delay else None
        found = (pod["containers"][0].get("lifecycle"), pod["terminationGracePeriodSeconds"])
        if found != (hook, delay + 40):
            yield f"stopDelaySeconds={delay} gives {found}"


def assigned_user() -> Iterator[str]:
    for is_fixed in (True, False):
        objects = render([*FEATURES["restore, TLS and auth"], f"--set=fixedUser={is_fixed}"])
        if ("65532" in yaml.safe_dump(objects)) != is_fixed:
            yield f"fixedUser={is_fixed} has no effect on some pod"


def rollback_hooks() -> Iterator[str]:
    for values in ("restore, TLS and auth", "recovery and operators"):
        jobs = [each for each in render(FEATURES[values]) if each["kind"] == "Job"]
        hooks = [job for job in jobs if "rollback" in job["metadata"]["annotations"]["helm.sh/hook"]]
        if sum("--rollback" in arguments for arguments in commands(hooks)) != 2:
            yield f"with {values}, a rollback runs a hook without --rollback"


def own_command() -> Iterator[str]:
    values = FEATURES["restore, TLS and auth"]
    expected = render(values)
    stateful_set(expected)["template"]["spec"]["containers"][0]["command"] = ["scheduler"]
    if render([*values, "--set=command={scheduler}"]) != expected:
        yield "the value `command` must change the replicas' container, and nothing else"


def own_variables_and_files() -> Iterator[str]:
    for values in ([], FEATURES["restore, TLS and auth"]):
        expected = render(values)
        pod = stateful_set(expected)["template"]["spec"]
        pod["volumes"].append({"name": "a", "secret": {"secretName": "a"}})
        (container,) = pod["containers"]
        container["env"].append({"name": "NAME", "value": "b"})
        container["envFrom"] = [{"secretRef": {"name": "a"}}]
        container["volumeMounts"].append({"name": "a", "mountPath": "/var/lib/quorate-files"})
        if render([*values, *FEATURES["a program's variables and files"]]) != expected:
            yield f"with {values}, extra variables and volumes must reach the replicas' container, and nothing else"


def own_arguments() -> Iterator[str]:
    tls = ["--tls-cert=/etc/quorate/tls/tls.crt", "--tls-key=/etc/quorate/tls/tls.key"]
    for value, arguments in {"[]": [], '["--listen=:80"]': ["--listen=:80"]}.items():
        for values, appended in (([], []), (FEATURES["restore, TLS and auth"], tls)):
            expected = render(values)
            stateful_set(expected)["template"]["spec"]["containers"][0]["args"] = arguments + appended
            if render([*values, f"--set-json=args={value}"]) != expected:
                yield f"with {values}, args={value} must change the replicas' arguments, and nothing else"


def admitted(objects: list[Object], policy: str = "quorate") -> dict[int, list[str] | None]:
    """For each port that the network policy opens, the names of the pods that may reach it; None for everyone."""
    (container,) = stateful_set(objects)["template"]["spec"]["containers"]
    numbers = {port["name"]: port["containerPort"] for port in container["ports"]}
    rules = named(objects, "NetworkPolicy", policy)["spec"]["ingress"]
    return {
        numbers[port["port"]]: [next(iter(peer["podSelector"]["matchLabels"].values())) for peer in rule.get("from", [])] or None
        for rule in rules
        for port in rule["ports"]
    }


def own_ports() -> Iterator[str]:
    values = FEATURES["a program's ports"]
    default = {2379: None, 2380: ["quorate"], 2382: ["quorate"], 9091: None, 8080: None, 8081: None}
    private, label = "networkPolicy.privateClientPort=true", "[0].podSelector.matchLabels.app"
    cases: dict[str, dict[int, list[str]]] = {
        "programService=null": {},
        private: {2379: ["quorate", "quorate-tools"]},
        f"{private},networkPolicy.clientsFrom{label}=admin": {2379: ["admin", "quorate", "quorate-tools"]},
        f"networkPolicy.programFrom{label}=ingress": {8080: ["ingress"], 8081: ["ingress"]},
    }
    for setting, changes in cases.items():
        if (found := admitted(render([*values, f"--set={setting}"]))) != default | changes:
            yield f"with {setting}, the network policy admits {found}"
    services = [each["spec"] for each in render(values) if each["metadata"]["name"] == "quorate-program"]
    ports = [{"name": "api", "port": 80, "targetPort": "api"}, {"name": "on", "port": 8081, "targetPort": "on"}]
    if [(service["type"], service["ports"]) for service in services] != [("NodePort", ports)]:
        yield f"the program's Service is {services}"


def operator_policy() -> Iterator[str]:
    label = "[0].podSelector.matchLabels.app"
    own = ["quorate", "quorate-tools"]
    default = {2379: None, 2380: ["quorate"], 2381: own, 2382: ["quorate"], 9091: None}
    cases: dict[str, dict[int, list[str]]] = {
        "networkPolicy.operatorsFrom=null": {},
        f"networkPolicy.operatorsFrom{label}=admin": {2381: ["admin", *own]},
        f"networkPolicy.clientsFrom{label}=workers": {2379: ["workers", *own]},
    }
    for setting, changes in cases.items():
        objects = render([f"--set=operatorPort=true,{setting}"])
        found = admitted(objects, "quorate-operators")
        if found != default | changes or admitted(objects) | {2381: found[2381]} != found:
            yield f"with {setting}, the network policies admit {admitted(objects)} and {found}"
    # The policy outlasts the value, so it must not select the later pods.
    selector = named(objects, "NetworkPolicy", "quorate-operators")["spec"]["podSelector"]["matchLabels"]
    for is_on in (True, False):
        labels = stateful_set(render([f"--set=operatorPort={is_on}"]))["template"]["metadata"]["labels"]
        if (selector.items() <= labels.items()) != is_on:
            yield f"with operatorPort={is_on}, the pods have the labels {labels}, and the policy selects {selector}"


def operator_seeds() -> Iterator[str]:
    for values in ([], FEATURES["restore, TLS and auth"]):
        objects = render([*values, *FEATURES["the operators' port"]])
        backup = named(objects, "CronJob", "quorate-backup")["spec"]["jobTemplate"]["spec"]
        for what, spec in {"a backup": backup, "a command in a replica's pod": stateful_set(objects)}.items():
            variables = spec["template"]["spec"]["containers"][0]["env"]
            (seeds,) = (each["value"] for each in variables if each["name"] == "QUORATE_SEEDS")
            if not all(seed.endswith(":2381") for seed in seeds.split(",")):
                yield f"with {values}, {what} dials {seeds}"


def certificate_names() -> Iterator[str]:
    for values, domain in {"clusterDomain=": "cluster.local", "global.clusterDomain=a": "a", "global.clusterDomain=a,clusterDomain=b": "b"}.items():
        objects = render(["--namespace=prod", f"--set=tls.certManager.issuerRef.name=a,{values}"])
        hosts = [each["metadata"]["name"] for each in objects if each["kind"] == "Service"]
        hosts += [f"quorate-{ordinal}.quorate-peers" for ordinal in range(5)]
        wanted = {host + suffix for host in hosts for suffix in ("", ".prod", ".prod.svc", f".prod.svc.{domain}")}
        if differing := wanted ^ set(named(objects, "Certificate", "quorate")["spec"]["dnsNames"]):
            yield f"with {values}, the certificate lacks or adds {sorted(differing)}"


def global_values() -> Iterator[str]:
    parent = "global.imageRegistry=mirror,global.imagePullSecrets[0]=a,global.imagePullSecrets[1].name=b,global.other=a"
    own = "storage.className=own,backup.className=own,image.repository=localhost:5000/quorate"
    cases = {
        f"{parent},global.defaultStorageClass=a": "image.repository=mirror/quorate,image.pullSecrets={a,b},storage.className=a,backup.className=a",
        "global.defaultStorageClass=a,global.storageClass=b": "storage.className=b,backup.className=b",
        f"{parent},global.storageClass=a,{own},image.pullSecrets={{b}}": f"{own},image.pullSecrets={{b,a}}",
    }
    for values, equivalent in cases.items():
        if render([f"--set=backup.enabled=true,{values}"]) != render([f"--set=backup.enabled=true,{equivalent}"]):
            yield f"{values} differs from {equivalent}"


def aliases() -> Iterator[str]:
    with tempfile.TemporaryDirectory() as parent:
        shutil.copytree(CHART, Path(parent, "charts/quorate"))
        dependencies = [{"name": "quorate", "version": "*", "alias": alias} for alias in ("meta", "locks")]
        Path(parent, "Chart.yaml").write_text(yaml.safe_dump({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}))
        for values in ("locks.replicas=5", "locks.fullnameOverride=locks", "locks.nameOverride=a,locks.fullnameOverride=shop-quorate"):
            if "its own nameOverride" not in helm("template", "shop", parent, f"--set={values}").stderr:
                yield f"two aliases with {values} are not rejected"
        features = ("backup.enabled=true", "monitoring.serviceMonitor=true", "operatorPort=true", "tls.certManager.issuerRef.name=a")
        settings = [f"--set={alias}.{feature}" for alias in ("meta", "locks") for feature in features]
        objects = parse(helm("template", "shop", parent, "--no-hooks", "--set=locks.nameOverride=locks", *settings).stdout)
    if len({(each["kind"], each["metadata"]["name"]) for each in objects}) != len(objects):
        yield "two objects have one name"
    # The first alias has the names of earlier charts.
    for name, label in {"shop-quorate": "quorate", "shop-locks": "locks"}.items():
        selector = named(objects, "StatefulSet", name)["spec"]["selector"]["matchLabels"]
        if selector != {"app.kubernetes.io/name": label, "app.kubernetes.io/instance": "shop"}:
            yield f"{name} selects {selector}"
    if len({each["spec"]["endpoints"][0]["relabelings"][1]["replacement"] for each in objects if each["kind"] == "ServiceMonitor"}) != 2:
        yield "the alerts would take both clusters for one"
    if sum(bool(re.fullmatch(".*quorate.*-backup", each["metadata"]["name"])) for each in objects if each["kind"] == "CronJob") != 2:
        yield "the alert for old backups would miss a CronJob"


CHECKS = {
    "the chart passes helm lint": lint,
    f"the chart rejects {len(REJECTED)} bad values": bad_values,
    "the generated files are current": generated_files,
    "scaling restarts no pod": scaling,
    "the key of a restore is stable": rebuild_key,
    "the default backups fit their claim": backup_claim,
    "helm template prints no hook for the continuous reconciler": plain_manifests,
    "a render without a cluster draws no secret": stable_render,
    "a nested setting overrides the flat one": nested_settings,
    "each pod gets its leader priority": leader_priorities,
    "the stop delay takes no time from a graceful stop": stop_delay,
    "the fixed user can be removed": assigned_user,
    "a rollback starts no restore": rollback_hooks,
    "only the replicas run a user's command": own_command,
    "only the replicas get a user's variables and files": own_variables_and_files,
    "only the replicas get a user's arguments": own_arguments,
    "a program's ports have a Service, and the policy opens no other port": own_ports,
    "only the chart's own pods and chosen ones reach the operators' port": operator_policy,
    "backups and commands dial the operators' port": operator_seeds,
    "the certificate has every name of the Services and the pods": certificate_names,
    "a parent chart's global values apply, and the chart's own win": global_values,
    "two aliases of the chart share no name": aliases,
}


def overlay(name: str, objects: list[Object]) -> Iterator[str]:
    """Compares a rendered kustomize directory with the chart, and the base with what cannot change."""
    spec = stateful_set(objects)
    if name == "base":
        yield from (f"base: {field} is immutable" for field, value in IMMUTABLE.items() if spec[field] != value)
    if comparable(spec) != comparable(stateful_set(render(["--set=kustomizeBase=true,secret.existingName=quorate-secret", *OVERLAYS[name]]))):
        yield f"{name} differs from the chart with {OVERLAYS[name]}"


def comparable(spec: Object) -> Object:
    """Ignores the order of variables, the size at formation and the claims' labels, which the overlays cannot match."""
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    variables = {each["name"]: each for each in container["env"] if each["name"] != "QUORATE_GROUP_SIZE"}
    claims = [claim["spec"] for claim in spec["volumeClaimTemplates"]]
    return spec | {"template": pod | {"containers": container | {"env": variables}}, "volumeClaimTemplates": claims}


def commands(objects: list[Object]) -> Iterator[list[str]]:
    """The arguments of every container."""
    for each in objects:
        spec = each.get("spec", {})
        spec = spec.get("jobTemplate", {}).get("spec", spec)
        spec = spec.get("template", {}).get("spec", spec)
        for container in [*spec.get("initContainers", []), *spec.get("containers", [])]:
            yield container["args"]


def unknown_flags(binary: str, objects: list[Object]) -> Iterator[str]:
    """The command line is parsed up to --help, so the binary rejects an unknown command or flag without running."""
    progress = '{"token": "", "pods": [], "pending": []}'
    for arguments in commands(objects):
        command = [binary, *(each.replace("$(PROGRESS)", progress) for each in arguments), "--help"]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            yield f"{arguments}: {result.stderr.strip()}"
