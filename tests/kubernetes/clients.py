"""Two independent etcd clients: gRPC's Python library, and etcdctl with etcd's Go client."""

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import grpc
from namespace import ROOT

sys.path.append(str(ROOT / "proto"))
rpc, services = grpc.protos_and_services("etcd/rpc.proto")

ETCD_BIN = Path(os.environ["QUORATE_ETCD_BIN"])
# The time that Milvus gives a call to etcd.
CALL_TIMEOUT_S = 10


class CallFailed(Exception):
    pass


@dataclass(frozen=True)
class Access:
    """What a client needs for TLS and authentication. The default is neither."""

    ca: Path | None = None
    certificate: Path | None = None
    key: Path | None = None
    password: str | None = None
    user: str = "root"

    @classmethod
    def built_in(cls, namespace, login="operator"):
        """A login that derives from the cluster's secret. The first pod must be running."""
        printed = namespace.kubectl("exec", "quorate-0", "--", "quorate", "secret", "login", login)
        user, password = printed.decode().strip().split(":")
        return cls(user=user, password=password)


class GrpcClient:
    """Keeps one connection. Like etcd's own client, it waits for that connection and repeats a call only if its token was rejected."""

    def __init__(self, address, host, access, port=2379):
        options = [
            ("grpc.max_reconnect_backoff_ms", 1000),
            ("grpc.dns_min_time_between_resolutions_ms", 1000),
            ("grpc.use_local_subchannel_pool", 1),
        ]
        if access.ca:
            credentials = grpc.ssl_channel_credentials(
                *(file and file.read_bytes() for file in (access.ca, access.key, access.certificate))
            )
            options.append(("grpc.ssl_target_name_override", host))
            self.channel = grpc.secure_channel(f"{address}:{port}", credentials, options)
        else:
            self.channel = grpc.insecure_channel(f"{address}:{port}", options)
        self._kv = services.KVStub(self.channel)
        self._access = access
        self._metadata = None

    def put(self, key):
        """Returns the revision of the write."""
        return self._call(self._kv.Put, rpc.PutRequest(key=key.encode())).header.revision

    def read(self, prefix, timeout=CALL_TIMEOUT_S):
        """A linearizable read. Returns the cluster's id, and the revision and version of each key."""
        key = prefix.encode()
        response = self._call(self._kv.Range, rpc.RangeRequest(key=key, range_end=key + b"\xff"), timeout)
        return response.header.cluster_id, {kv.key.decode(): (kv.mod_revision, kv.version) for kv in response.kvs}

    def _call(self, method, request, timeout=CALL_TIMEOUT_S):
        has_old_token = bool(self._metadata)
        try:
            if self._access.password and not self._metadata:
                login = rpc.AuthenticateRequest(name=self._access.user, password=self._access.password)
                response = services.AuthStub(self.channel).Authenticate(login, timeout=timeout, wait_for_ready=True)
                self._metadata = [("token", response.token)]
            return method(request, timeout=timeout, wait_for_ready=True, metadata=self._metadata)
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.UNAUTHENTICATED:
                self._metadata = None
                if has_old_token:
                    return self._call(method, request, timeout)
            raise CallFailed(f"{error.code().name}: {error.details()}") from None


class Etcdctl:
    """Runs one process for each call, under the `wrapper` command if there is one."""

    def __init__(self, addresses, access, wrapper=()):
        scheme = "https" if access.ca else "http"
        endpoints = ",".join(f"{scheme}://{address}" for address in addresses)
        self.command = [*wrapper, ETCD_BIN / "etcdctl", f"--endpoints={endpoints}"]
        self.command += [f"--dial-timeout={CALL_TIMEOUT_S}s", f"--command-timeout={CALL_TIMEOUT_S}s"]
        self.command += [f"--cacert={access.ca}"] if access.ca else []
        self.command += [f"--cert={access.certificate}", f"--key={access.key}"] if access.certificate else []
        self.command += [f"--user={access.user}:{access.password}"] if access.password else []

    def call(self, *arguments):
        done = subprocess.run([*self.command, "-w", "json", *arguments], capture_output=True, text=True, check=False)
        if done.returncode:
            raise CallFailed(done.stderr.strip())
        return json.loads(done.stdout)

    def put(self, key):
        return self.call("put", key, "")["header"]["revision"]
