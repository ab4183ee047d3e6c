"""The in-memory test broker of Kafka's C library, at an address that pods can reach."""

import subprocess
from contextlib import contextmanager
from ctypes import CDLL, c_char_p, c_void_p
from importlib.metadata import files

PORT = 9092


@contextmanager
def broker(host):
    # The Python binding cannot change the address that the broker advertises.
    [path] = [file.locate() for file in files("confluent-kafka") if file.match("librdkafka-*.so*")]
    library = CDLL(path)
    library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = c_void_p
    library.rd_kafka_mock_cluster_bootstraps.restype = c_char_p
    client = c_void_p(library.rd_kafka_new(0, None, None, 0))
    cluster = c_void_p(library.rd_kafka_mock_cluster_new(client, 1))
    loopback = library.rd_kafka_mock_cluster_bootstraps(cluster).decode()
    library.rd_kafka_mock_broker_set_host_port(cluster, 1, host.encode(), PORT)
    listen = f"TCP-LISTEN:{PORT},bind={host},fork,nodelay,backlog=128"
    with subprocess.Popen(["socat", listen, f"TCP:{loopback},nodelay"], stderr=subprocess.DEVNULL) as forwarder:
        try:
            yield f"{host}:{PORT}"
        finally:
            forwarder.kill()
