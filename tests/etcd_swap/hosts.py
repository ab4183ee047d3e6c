"""Three hosts as the migration guide assumes them, each in its own namespaces. A loop stands in for systemd, and nsenter for ssh."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
from launcher import wait_for

ROOT = Path(__file__).resolve().parents[2]
until = partial(wait_for, timeout=120, pause=0.05)


def blocks(heading: str) -> list[str]:
    section = re.search(rf"^#+ {heading}\n(.*?)^##", (ROOT / "docs/etcd/migration.md").read_text(), re.DOTALL | re.MULTILINE)[1]
    return [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]


SETUP, CHECKS, *STEPS = blocks("Swap at the same addresses")
(UNDO,) = blocks("Undo the swap")
WAY_BACK = blocks("Move back to etcd")
ADDRESSES = {"a": "10.0.1.1", "b": "10.0.1.2", "c": "10.0.1.3"}
LOGIN = "root:secret"
# A unit runs while its file `wanted` exists, and holds its lock meanwhile.
HOST = """
mount -t tmpfs none scratch; mkdir scratch/{upper,work}
mount -t overlay -o lowerdir=etc:/etc,upperdir=scratch/upper,workdir=scratch/work none /etc
mount --bind bin /usr/local/bin; mount --bind default /etc/default; mount --bind lib /var/lib; mount --bind log /var/log
ip link set lo up; touch /var/lib/etcd.wanted up
while [ ! -e linked ]; do sleep 0.05; done
etcd() { . /etc/default/etcd; exec setpriv --reuid etcd --regid etcd --clear-groups /usr/local/bin/etcd; }
quorate() {
    unit=$(cat /etc/systemd/system/quorate.service{,.d/*})
    export $(sed -n 's/^Environment=//p' <<<"$unit")
    for file in $(sed -n 's/^EnvironmentFile=\\//\\//p' <<<"$unit"); do . $file; done
    exec setpriv --reuid quorate --regid quorate --clear-groups $(sed -n 's/^ExecStart=//p' <<<"$unit" | tail -n 1)
}
supervise() {
    while sleep 0.1; do
        [ ! -e /var/lib/$1.wanted ] || (flock 9; set -a; [ -e /var/lib/$1.wanted ] && $1) 9>/var/lib/$1.lock
    done
}
{ supervise etcd & supervise quorate; } >>log/service 2>&1
"""
SYSTEMCTL = """#!/bin/sh
for unit; do :; done
case "$*" in
    start* | "enable --now"*) touch /var/lib/$unit.wanted ;;
    stop* | "disable --now"*)
        rm -f /var/lib/$unit.wanted
        until flock -n /var/lib/$unit.lock true; do pkill -x $unit; flock -w 20 /var/lib/$unit.lock true; done ;;
    cat*) cat /etc/systemd/system/$unit.service ;;
esac
"""


def isolate():
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, "-B", *sys.argv])
    shell("ip link set lo up; ip link add lan type bridge; ip addr add 10.0.1.254/24 dev lan; ip link set lan address 02:00:00:00:00:fe up")


def shell(script, **options):
    done = subprocess.run(["bash", "-ec", script], capture_output=True, text=True, timeout=300, check=False, **options)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


class Hosts:
    def __init__(self, quorate, etcd, etcdctl, has_tls=False):
        self.programs = {"quorate": quorate, "etcd": etcd, "etcdctl": etcdctl}
        # Debian 12 has none.
        if (etcdutl := Path(etcdctl).with_name("etcdutl")).exists():
            self.programs["etcdutl"] = etcdutl
        self.scheme = "https" if has_tls else "http"
        self.endpoints = [f"{self.scheme}://{address}:2379" for address in ADDRESSES.values()]
        self.directory = Path(tempfile.mkdtemp(prefix="swap-"))
        self.flags = [f"--cacert={self.directory}/cert"] if has_tls else []
        self.processes = []
        self.cluster = ",".join(f"{name}={self.scheme}://{address}:2380" for name, address in ADDRESSES.items())

    def __enter__(self):
        names = ",".join(f"IP:{address}" for address in ADDRESSES.values())
        shell(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=root "
            f"-addext subjectAltName={names} -addext basicConstraints=CA:FALSE; chmod a+rx . key",
            cwd=self.directory,
        )
        for name, address in ADDRESSES.items():
            self._boot(self._install(name, address), address)
        self.wait_until_healthy()
        return self

    def __exit__(self, error, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        until("the hosts are gone", lambda: not shell("ip link show master lan"))
        shell("ip neigh flush all")
        if error:
            print(f"the hosts' files are in {self.directory}")
        else:
            shutil.rmtree(self.directory)

    def _install(self, name, address):
        root = self.directory / address
        for part in ("bin", "default", "lib/etcd", "log", "scratch", "etc/systemd/system"):
            (root / part).mkdir(parents=True)
        os.chown(root / "lib/etcd", 2379, 2379)
        users = {"root": 0, "etcd": 2379, "quorate": 2380}
        (root / "etc/passwd").write_text("".join(f"{user}:x:{number}:{number}::/:/bin/sh\n" for user, number in users.items()))
        (root / "etc/group").write_text("".join(f"{user}:x:{number}:\n" for user, number in users.items()))
        shutil.copy(ROOT / "deploy/systemd/quorate.service", root / "etc/systemd/system")
        for program, path in self.programs.items():
            shutil.copy(path, root / "bin" / program)
        (root / "bin/systemctl").write_text(SYSTEMCTL)
        (root / "bin/systemctl").chmod(0o755)
        url = f"{self.scheme}://{address}"
        settings = {
            "NAME": name,
            "DATA_DIR": "/var/lib/etcd",
            "INITIAL_CLUSTER": self.cluster,
            **dict.fromkeys(["LISTEN_CLIENT_URLS", "ADVERTISE_CLIENT_URLS"], f"{url}:2379"),
            **dict.fromkeys(["LISTEN_PEER_URLS", "INITIAL_ADVERTISE_PEER_URLS"], f"{url}:2380"),
            # The latest writes are then only in etcd's log.
            "BACKEND_BATCH_INTERVAL": "1h",
        }
        if self.scheme == "https":
            settings |= dict.fromkeys(["CERT_FILE", "PEER_CERT_FILE", "PEER_TRUSTED_CA_FILE"], self.directory / "cert")
            settings |= dict.fromkeys(["KEY_FILE", "PEER_KEY_FILE"], self.directory / "key")
        (root / "default/etcd").write_text("".join(f"ETCD_{key}={value}\n" for key, value in settings.items()))
        return root

    def _boot(self, root, address):
        process = subprocess.Popen(["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "bash", "-c", HOST], cwd=root, env={"PATH": os.environ["PATH"]})
        self.processes.append(process)
        until("the host is up", (root / "up").exists)
        shell(
            f"""pgrep -P {process.pid} >pid
            ip link add v{address} master lan up type veth peer eth0 netns {process.pid}
            nsenter -n -t {process.pid} sh -ec 'ip addr add {address}/24 dev eth0; ip link set eth0 up'; touch linked""",
            cwd=root,
        )

    def run(self, *blocks):
        """Runs blocks of the guide after its first one."""
        ssh = 'ssh() { nsenter -m -n -p -t "$(cat "${1#root@}/pid")" env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin sh -c "$2"; }'
        setup = SETUP.replace("./etcdctl", " ".join(["./etcdctl", *self.flags]))
        # The first step sets this, and some scenarios run the later ones alone.
        cluster = f"CLUSTER={self.cluster}" if STEPS[2] in blocks and CHECKS not in blocks else ""
        return shell("\n".join([ssh, setup, cluster, *blocks]), cwd=self.directory)

    def refusal(self, *blocks):
        """Runs blocks that must fail, and returns their output."""
        return self.run("exec 2>&1; trap 'exit 0' EXIT", *blocks, "trap - EXIT; false")

    def client_flags(self):
        return [f"--endpoints={','.join(self.endpoints)}", *self.flags]

    def etcdctl(self, *arguments, check=True):
        return subprocess.run([self.programs["etcdctl"], *self.client_flags(), *arguments], capture_output=True, check=check)

    def wait_until_healthy(self):
        until("all members are healthy", lambda: self.etcdctl("endpoint", "health", check=False).returncode == 0)

    def enable_passwords(self):
        self.etcdctl("user", "add", LOGIN)
        self.etcdctl("auth", "enable")
        self.flags.append(f"--user={LOGIN}")

    def enable_certificate_login(self) -> None:
        self.flags += [f"--cert={self.directory}/cert", f"--key={self.directory}/key"]
        settings = f"ETCD_CLIENT_CERT_AUTH=true ETCD_TRUSTED_CA_FILE={self.directory}/cert"
        self.run(f'on_all "printf \'%s\\n\' {settings} >>/etc/default/etcd; $KILL"')
        self.wait_until_healthy()
        self.etcdctl("user", "add", "root", "--no-password")
        self.etcdctl("auth", "enable")

    def leader(self):
        members = json.loads(self.etcdctl("endpoint", "status", "-w", "json").stdout)
        (leader,) = (each for each in members if each["Status"]["leader"] == each["Status"]["header"]["member_id"])
        return re.search(r"//(.*):", leader["Endpoint"])[1]

    def log(self, address):
        return (self.directory / address / "log/service").read_text()
