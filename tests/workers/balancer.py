"""HAProxy or nginx before a cluster, with a configuration of deploy/balancers."""

import contextlib
import os
import signal
import socket
import subprocess
from pathlib import Path

import launcher
from certificates import new_certificate
from replicas import HOST

SHIPPED = Path(__file__).parents[2] / "deploy/balancers"
# HAProxy's names, with nginx's directives.
BALANCING = {"roundrobin": "", "leastconn": "least_conn;", "source": "hash $remote_addr;"}


def behind_wall(directory, *command):
    """For this command, `localhost` leads nowhere. The replicas must advertise that name."""
    # The kernel rejects a connection to loopback's broadcast address, also if the replicas listen on all interfaces.
    (directory / "hosts").write_text("127.255.255.255 localhost\n")
    return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', directory / "hosts", *command]


@contextlib.contextmanager
def isolated_network():
    """A network namespace for clients. Unlike `behind_wall`, it also hides the replicas' IP addresses, which Rust falls back on."""
    name = f"quorate-clients-{os.getpid()}"
    subprocess.run(["ip", "netns", "add", name], check=True)
    try:
        subprocess.run(["ip", "-n", name, "link", "set", "lo", "up"], check=True)
        yield name
    finally:
        subprocess.run(["ip", "netns", "delete", name], check=True)


class Balancer:
    def __init__(self, cluster, file, balancing="roundrobin", terminates_tls=False, connections=400, namespace=None):
        """HAProxy also listens in `namespace`."""
        self._cluster, self._config, self._processes = cluster, cluster.directory / file, []
        self._connections = connections
        self._is_nginx = file.startswith("nginx")
        plain, secure = launcher.free_port(), launcher.free_port()
        cert, key = new_certificate(cluster.directory, "balancer")
        (cluster.directory / "balancer.pem").write_text(Path(cert).read_text() + Path(key).read_text())
        self._port = secure if terminates_tls else plain
        # A balancer that reads HTTP/2 cannot pass the TLS of a built-in login on.
        scheme = "http://" if "http2" in file and not terminates_tls else ""
        self.variables = {"QUORATE_SEEDS": f"{scheme}{HOST}:{self._port}"} | ({"QUORATE_TLS_CA": cert} if terminates_tls else {})
        changes = {f"10.0.0.{number}:2379": address for number, address in enumerate(cluster.addresses.values(), 1)}
        changes |= {
            "bind :2379": f"bind {HOST}:{plain}",
            "bind :443": f"bind {HOST}:{secure}",
            "listen 2379": f"listen {HOST}:{plain}",
            "listen 443": f"ssl_protocols TLSv1.2; listen {HOST}:{secure}",
            "/etc/quorate": str(cluster.directory),
            "roundrobin": balancing,
            "# The default is round robin.": BALANCING[balancing],
            # Each client meets this limit several times.
            "access_log off;": "access_log off; keepalive_requests 30;",
        }
        text = (SHIPPED / file).read_text()
        for old, new in changes.items():
            text = text.replace(old, new)
        if namespace:
            text += "".join(f"{line} namespace {namespace}\n" for line in text.splitlines() if line.strip().startswith("bind "))
        self._config.write_text(text)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self, *flags):
        command = ["haproxy", "-db", "-n", str(self._connections), "-f", self._config, *flags]
        if self._is_nginx:
            command = ["nginx", "-e", "stderr", "-c", self._config, "-g", f"daemon off; pid {self._config}.pid;"]
        name = f"{self._config.stem}-{len(self._processes)}"
        self._processes.append(self._cluster.spawn(name, command, start_new_session=True))
        launcher.wait_for("the balancer", lambda: socket.create_connection((HOST, self._port)), OSError).close()

    def reload(self):
        if self._is_nginx:
            self._processes[-1].send_signal(signal.SIGHUP)
        else:
            self.start("-sf", str(self._processes[-1].pid))

    def kill(self):
        for process in self._processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
