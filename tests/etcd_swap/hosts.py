"""Three hosts as the migration guide assumes them, each in its own namespaces. A loop stands in for systemd, and nsenter for ssh."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
import time
from pathlib import Path

GUIDE = Path(__file__).resolve().parents[2] / "docs/etcd/migration.md"
SETUP, CHECKS, *STEPS, UNDO = [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL)[:7]]
ADDRESSES = {"a": "10.0.1.1", "b": "10.0.1.2", "c": "10.0.1.3"}
LOGIN = "root:secret"
HOST = """
mount --bind bin /usr/local/bin; mount --bind default /etc/default; mount --bind passwd /etc/passwd
mount --bind lib /var/lib; mount --bind log /var/log
ip link set lo up; touch up
while [ ! -e linked ]; do sleep 0.05; done
set -a; . /etc/default/etcd
while true; do setpriv --reuid 2379 --regid 2379 --clear-groups /usr/local/bin/etcd; sleep 0.1; done >>log/service 2>&1
"""


def isolate():
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, "-B", *sys.argv])
    shell("ip link set lo up; ip link add lan type bridge; ip addr add 10.0.1.254/24 dev lan; ip link set lan address 02:00:00:00:00:fe up")


def shell(script, **options):
    done = subprocess.run(["bash", "-ec", script], capture_output=True, text=True, timeout=300, check=False, **options)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def until(what, condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, what
        time.sleep(0.05)


class Hosts:
    def __init__(self, quorate, etcd, etcdctl, has_tls=False):
        self.programs = {"quorate": quorate, "etcd": etcd, "etcdctl": etcdctl}
        self.scheme = "https" if has_tls else "http"
        self.endpoints = [f"{self.scheme}://{address}:2379" for address in ADDRESSES.values()]
        self.directory = Path(tempfile.mkdtemp(prefix="swap-"))
        self.flags = [f"--cacert={self.directory}/cert"] if has_tls else []
        self.login, self.processes = "", []

    def __enter__(self):
        names = ",".join(f"IP:{address}" for address in ADDRESSES.values())
        shell(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=swap "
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
        for part in ("bin", "default", "lib/etcd", "log"):
            (root / part).mkdir(parents=True)
        os.chown(root / "lib/etcd", 2379, 2379)
        (root / "passwd").write_text("root:x:0:0::/:/bin/sh\netcd:x:2379:2379::/:/bin/sh\n")
        for program, path in self.programs.items():
            shutil.copy(path, root / "bin" / program)
        (root / "bin/systemctl").symlink_to("/bin/true")
        url = f"{self.scheme}://{address}"
        settings = {
            "NAME": name,
            "DATA_DIR": "/var/lib/etcd",
            "INITIAL_CLUSTER": ",".join(f"{name}={self.scheme}://{address}:2380" for name, address in ADDRESSES.items()),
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
        process = subprocess.Popen(["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "bash", "-c", HOST], cwd=root)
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
        setup = SETUP.replace("http:", f"{self.scheme}:").replace('LOGIN=""', f'LOGIN="{self.login}"')
        if self.scheme == "https":
            setup = setup.replace("./etcdctl", f"./etcdctl {self.flags[0]}")
        return shell("\n".join([ssh, setup, *blocks]), cwd=self.directory)

    def refusal(self, *blocks):
        """Runs blocks that must fail, and returns their output."""
        return self.run("trap 'exit 0' EXIT", *blocks, "trap - EXIT; false")

    def client_flags(self):
        return [f"--endpoints={','.join(self.endpoints)}", *self.flags]

    def etcdctl(self, *arguments, check=True):
        return subprocess.run([self.programs["etcdctl"], *self.client_flags(), *arguments], capture_output=True, check=check)

    def wait_until_healthy(self):
        until("all members are healthy", lambda: self.etcdctl("endpoint", "health", check=False).returncode == 0)

    def enable_passwords(self):
        self.etcdctl("user", "add", LOGIN)
        self.etcdctl("auth", "enable")
        self.login = f"--user={LOGIN}"
        self.flags.append(self.login)

    def leader(self):
        members = json.loads(self.etcdctl("endpoint", "status", "-w", "json").stdout)
        (leader,) = (each for each in members if each["Status"]["leader"] == each["Status"]["header"]["member_id"])
        return re.search(r"//(.*):", leader["Endpoint"])[1]

    def log(self, address):
        return (self.directory / address / "log/service").read_text()
