"""Runs one worker process."""

import asyncio
import importlib
import logging
import signal
from pathlib import Path

import grpc
from quorate.v1 import session_pb2
from quorate.v1.root_pb2 import ListDatabasesRequest

from quorate_worker import Coordinator, Session

from .peers import MESSAGE_OPTIONS
from .storage import Storage

log = logging.getLogger(__name__)
# The module and the worker kind. Only one module is imported, because each needs other large libraries.
KINDS = {
    "proxy": ("proxy", session_pb2.WORKER_KIND_PROXY),
    "data": ("data_node", session_pb2.WORKER_KIND_DATA_NODE),
    "index": ("index_node", session_pb2.WORKER_KIND_INDEX_NODE),
    "query": ("query_node", session_pb2.WORKER_KIND_QUERY_NODE),
}


async def run(kind: str, name: str, seeds: list[str], storage: Path, listen: str, ttl: int, gc_interval: int) -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    module, worker_kind = KINDS[kind]
    setup = importlib.import_module(f"{__package__}.{module}").setup
    # Proxies on one host share a port, and the kernel spreads the connections over those that are running.
    server = grpc.aio.server(options=[*MESSAGE_OPTIONS, ("grpc.so_reuseport", int(kind == "proxy"))])
    async with Coordinator(seeds) as coordinator:
        # A proxy that cannot reach Quorate must not take connections from the others.
        log.info("waiting for Quorate at %s", ",".join(seeds))
        await coordinator.read(lambda q: q.root.ListDatabases, ListDatabasesRequest())
        address = f"{listen.rpartition(':')[0]}:{server.add_insecure_port(listen)}"
        handlers = setup(coordinator, Storage(storage), server)
        worker = session_pb2.Worker(kind=worker_kind, name=name, address=address)
        # A data node fences its predecessor with a conditional write, so its channels may move soon after a crash.
        session = Session(coordinator, worker, handlers, ttl, allow_overlap=True)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, session.drain)
        await server.start()
        collecting = None
        if kind == "index" and gc_interval > 0:
            from .collector import Collector

            collecting = asyncio.create_task(Collector(coordinator, Storage(storage)).run(gc_interval))
        try:
            await session.run()
        finally:
            if collecting:
                collecting.cancel()
            await server.stop(grace=5)
