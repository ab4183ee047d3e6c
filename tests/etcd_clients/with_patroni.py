"""Patroni with two PostgreSQL servers, over the JSON gateway."""

import contextlib
import json
import os
import signal
import sys
import time
from pathlib import Path

import psycopg
from launcher import fetch, free_port, wait_for

# Patroni's minimum.
TTL_SECONDS = 20


class Node:
    def __init__(self, name, cluster):
        self.data = cluster.directory / name
        api, self.port = free_port(), free_port()
        self.api = f"127.0.0.1:{api}"
        postgres = f"127.0.0.1:{self.port}"
        config = {
            "scope": "test",
            "name": name,
            "restapi": {"listen": self.api, "connect_address": self.api},
            "etcd3": {"hosts": cluster.seeds.split(",")},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": {"ttl": TTL_SECONDS, "loop_wait": 2, "retry_timeout": 9}, "initdb": ["no-sync"]},
            "postgresql": {
                "listen": postgres,
                "connect_address": postgres,
                "data_dir": str(self.data),
                "pgpass": f"{self.data}.pgpass",
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
                "parameters": {"unix_socket_directories": ""},
            },
        }
        # JSON is valid YAML.
        path = cluster.directory / f"{name}.yaml"
        path.write_text(json.dumps(config))
        self.process = cluster.spawn(name, [sys.executable, "-m", "patroni", path], start_new_session=True)

    def status(self):
        return json.loads(fetch(f"http://{self.api}/patroni"))

    def sql(self, statement):
        with psycopg.connect(host="127.0.0.1", port=self.port, user="postgres", autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def wait_for_rows(self, rows):
        wait_for(f"the rows {rows}", lambda: self.sql("select n from t order by n") == rows, psycopg.Error)

    def kill(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        # PostgreSQL has a session of its own. SIGQUIT is its immediate shutdown, which also frees its shared memory.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int(Path(self.data, "postmaster.pid").read_text().split()[0]), signal.SIGQUIT)


def leader_key(cluster):
    # "/service/test/leader"
    request = {"key": "L3NlcnZpY2UvdGVzdC9sZWFkZXI="}
    return json.loads(fetch(f"{cluster.urls()[0]}/v3/kv/range", request))["kvs"]


def run(cluster):
    with contextlib.ExitStack() as cleanup:
        nodes = []
        for name in ("one", "two"):
            nodes.append(Node(name, cluster))
            cleanup.callback(nodes[-1].kill)
        primary = wait_for("a primary", lambda: next((n for n in nodes if n.status().get("role") == "primary"), None), OSError)
        [standby] = [node for node in nodes if node is not primary]
        wait_for("a standby", lambda: standby.status().get("replication_state") == "streaming", OSError)
        primary.sql("create table t as select 1 as n")
        standby.wait_for_rows([(1,)])

        key, before = leader_key(cluster), primary.status()
        survivor = cluster.kill_leader()
        # By then the lease would have expired if Patroni could not renew it.
        after_ttl = before["dcs_last_seen"] + TTL_SECONDS + 5
        for node in nodes:
            wait_for("Patroni to reach Quorate", lambda node=node: node.status()["dcs_last_seen"] > after_ttl, OSError)
        assert leader_key(cluster) == key, "the leader key changed"
        for field in ("role", "timeline", "postmaster_start_time"):
            assert primary.status()[field] == before[field], f"the primary's {field} changed"
        primary.sql("insert into t values (2)")
        standby.wait_for_rows([(1,), (2,)])

        # The survivor lacks the writes since it was killed. The standby must still see the leader key expire.
        cluster.recover_from(survivor)
        recovered_at = time.time()
        for node in nodes:
            wait_for("Patroni to reach the new cluster", lambda node=node: node.status()["dcs_last_seen"] > recovered_at, OSError)
        wait_for("the primary to write", lambda: primary.sql("select pg_is_in_recovery()") == [(False,)], psycopg.Error)
        assert leader_key(cluster)[0]["value"] == key[0]["value"], "the primary lost the leader key"

        primary.kill()
        wait_for("the promotion", lambda: standby.sql("select pg_is_in_recovery()") == [(False,)], psycopg.Error)
        standby.sql("insert into t values (3)")
        standby.wait_for_rows([(1,), (2,), (3,)])
        assert leader_key(cluster)[0]["value"] != key[0]["value"]
