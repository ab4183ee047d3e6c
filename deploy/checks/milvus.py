"""The files that deploy Milvus: they agree with the chart, and their proxy runs a program. Each check yields its problems."""

import configparser
import json
import os
import random
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import helm_chart

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/launcher"))
from launcher import Cluster, Member

DIRECTORY = Path("deploy/milvus")
UNIT = Path("deploy/systemd/milvus@.service")
PRESETS = [Path("deploy/helm/quorate/values-milvus.yaml"), Path("deploy/kubernetes/overlays/milvus/milvus.yaml")]
# The one that the guides use.
NAMESPACE = "coordinator"
COORDINATORS = [f"{kind}Coordinator" for kind in ("mix", "root", "query", "data", "index")]
NODES = ["proxy", "standalone", *(f"{kind}Node" for kind in ("query", "data", "index", "streaming"))]
TIMEOUT_S = 120
# Takes Milvus' place: writes a key at the endpoint that Milvus would use.
PROGRAM = """
import os, urllib.request
urllib.request.urlopen(f"http://{os.environ['ETCD_ENDPOINTS']}/v3/kv/put", b'{"key": "YQ=="}')
"""


def read(name: str) -> helm_chart.Object:
    return helm_chart.parse((DIRECTORY / name).read_text())[0]


def dockerfile(prefix: str) -> str:
    """The rest of the line that starts with the prefix."""
    lines = (DIRECTORY / "Dockerfile").read_text().splitlines()
    [line] = [line for line in lines if line.startswith(prefix)]
    return line.removeprefix(prefix)


def addresses() -> Iterator[str]:
    """Names of pods would go stale in a drain."""
    objects = helm_chart.render([f"--namespace={NAMESPACE}", "--set=tls.certManager.issuerRef.name=a"])
    services = [each for each in objects if each["kind"] == "Service"]
    names = [each["metadata"]["name"] for each in services if "statefulset.kubernetes.io/pod-name" in each["spec"]["selector"]]
    hosts = [f"{name}.{NAMESPACE}.svc" for name in names]
    [certificate] = [each for each in objects if each["kind"] == "Certificate"]
    if missing := set(hosts) - set(certificate["spec"]["dnsNames"]):
        yield f"the certificate does not name {sorted(missing)}"
    if read("values.yaml")["externalEtcd"]["endpoints"] != [f"{host}:2379" for host in hosts]:
        yield f"the endpoints in values.yaml are not {hosts}"
    if dockerfile("ARG SEEDS=").split(",") != hosts:
        yield f"the seeds in Milvus' image are not {hosts}"


def includes(whole: Any, part: Any) -> bool:
    if isinstance(whole, dict) and isinstance(part, dict):
        return all(includes(whole.get(key), value) for key, value in part.items())
    return bool(whole == part)


def values() -> Iterator[str]:
    direct, proxied = read("values.yaml"), read("values-proxy.yaml")
    if direct["etcd"]["enabled"]:
        yield "Milvus brings an etcd of its own"
    with_standby = {name for name in direct if includes(direct[name], {"replicas": 2, "activeStandby": {"enabled": True}})}
    fenced = {name for name in proxied if "QUORATE_FENCE_TTL" in json.dumps(proxied[name])}
    if not with_standby == fenced == set(COORDINATORS):
        yield f"{sorted(with_standby)} have a standby, and {sorted(fenced)} are fenced"
    if proxied["externalEtcd"]["endpoints"] != [dockerfile("ENV ETCD_ENDPOINTS=")]:
        yield "values-proxy.yaml and the image have different endpoints"
    if not includes(*(helm_chart.parse(each["extraConfigFiles"]["user.yaml"])[0] for each in (proxied, direct))):
        yield "values-proxy.yaml drops some of the Milvus settings in values.yaml"
    for name in COORDINATORS:
        if any(variable not in proxied[name]["extraEnv"] for variable in direct[name]["extraEnv"]):
            yield f"values-proxy.yaml drops some of the variables of {name}"
    for name in [*COORDINATORS, *NODES]:
        if not {f"ETCD_AUTH_{part}" for part in ("ENABLED", "USERNAME", "PASSWORD")} <= {each["name"] for each in direct[name]["extraEnv"]}:
            yield f"{name} has no login"
    for kind in ("mix", "root", "query", "data"):
        if f"by-dev/meta/session/{kind}coord" not in fence_variables(kind).get("QUORATE_STANDBY_FOR", "").split(","):
            yield f"{kind}Coordinator does not declare the key of its role"


def harmful_settings() -> Iterator[str]:
    for file in sorted(DIRECTORY.glob("*.yaml")):
        for name, value in read(file.name).items():
            if name not in COORDINATORS and "gracefulstoptimeout" in json.dumps(value).lower():
                yield f"{name} in {file} can make Milvus' proxy abort inserts, which duplicates rows"
    for file in [*DIRECTORY.glob("*.yaml"), *PRESETS]:
        if "orphan_grace" in json.dumps(helm_chart.parse(file.read_text())).lower():
            yield f"{file} turns on the lease policy, under which a network failure ends every session"


def compose_variables(file: str) -> dict[str, str]:
    return dict(read(file)["services"]["milvus"]["environment"])


def compose() -> Iterator[str]:
    direct, proxied = compose_variables("compose.yaml"), compose_variables("compose-proxy.yaml")
    wanted = {"QUORATE_SEEDS": direct["ETCD_ENDPOINTS"], "ETCD_ENDPOINTS": dockerfile("ENV ETCD_ENDPOINTS="), "ETCD_SSL_ENABLED": "false"}
    wanted |= {f"QUORATE_TLS_{ours}": direct[f"ETCD_SSL_TLS{its}"] for ours, its in {"CERT": "CERT", "KEY": "KEY", "CA": "CACERT"}.items()}
    if proxied != wanted:
        yield f"the variables in compose-proxy.yaml are not {wanted}"


def fence_variables(kind: str = "mix") -> dict[str, str]:
    return {each["name"]: each.get("value", "") for each in read("values-proxy.yaml")[f"{kind}Coordinator"]["extraEnv"]}


def variables(binary: str) -> Iterator[str]:
    """The proxy would ignore a variable that it does not know."""
    usage = " ".join(subprocess.check_output([binary, "proxy", "--help"], text=True).split())
    given = {*fence_variables(), *compose_variables("compose-proxy.yaml")}
    for name in sorted(given - set(re.findall(r"env: (\w+)", usage))):
        if name.startswith("QUORATE_"):
            yield f"quorate proxy does not read {name}"
    if f"[default: {dockerfile('ENV ETCD_ENDPOINTS=')}]" not in usage:
        yield "the proxy does not listen at the endpoint in Milvus' image"


def proxy_arguments(listen: str) -> dict[str, list[str]]:
    """What each file passes to `quorate`, up to the program. The check must not take the machine's own port 2379."""
    entry_point = json.loads(dockerfile("ENTRYPOINT "))
    *in_image, separator = entry_point[entry_point.index("/usr/local/bin/quorate") + 1 :]
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.read(UNIT)
    in_unit = unit["Service"]["ExecStart"].replace("${ETCD_ENDPOINTS}", listen).split()
    return {"the image": [*in_image, f"--listen={listen}", separator], "the unit": in_unit[1 : in_unit.index("milvus")]}


def commands(binary: str) -> Iterator[str]:
    network = f"127.{random.randint(64, 254)}.{random.randint(0, 254)}"
    seed, listen = f"{network}.1", f"{network}.2:2379"
    environment = {"QUORATE_SEEDS": seed, "ETCD_ENDPOINTS": listen}
    with Cluster([binary, "serve"], {"a": Member(seed)}, http=f"{seed}:9091", stop_with_parent=os.getpid()) as cluster:
        cluster.form()
        for name, arguments in proxy_arguments(listen).items():
            for extra in ({}, fence_variables()):
                command = [binary, *arguments, sys.executable, "-c", PROGRAM]
                done = subprocess.run(command, env=environment | extra, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
                if done.returncode != 0:
                    yield f"the command of {name} fails with {extra}: {done.stderr.strip()}"


def checks(binary: str) -> dict[str, Iterator[str]]:
    """Each claim with the problems that contradict it. The chart's checks report it if helm is missing."""
    with_helm = {"Milvus dials the replicas' Services, which the certificate names": addresses()} if shutil.which("helm") else {}
    return with_helm | {
        "Milvus' values give every process a login, and fence exactly the coordinators that have a standby": values(),
        "only coordinators stop at once, and the lease policy is off": harmful_settings(),
        "Compose puts an unfenced proxy between Milvus and the replicas": compose(),
        "the proxy knows the variables in Milvus' files": variables(binary),
        "a program writes through the proxy of Milvus' image and unit": commands(binary),
    }
