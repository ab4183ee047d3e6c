"""Quorate's client for asyncio. See docs/build/clients.md.

`LeaderChannel` makes any generated stub follow the leader. `Pool` changes and lists the items of a pool, and `PoolWorker`
runs them. `Coordinator` and `Session` are for the workers of a vector database.
"""

from quorate.v1.pool_pb2 import ItemTarget

from .assignments import Handler, Job
from .channel import LeaderChannel
from .config import Login, Tls
from .coordinator import CHANNEL_OPTIONS, Coordinator
from .copies import ItemCopy
from .errors import Rejected, StopTimeout
from .pool import PoolWorker, WorkerState
from .pool_items import Pool
from .route_table import Owner
from .routes import NoSuchItem, NotExecuted, OwnerChanged, Routes
from .runs import Item
from .session import Session
from .testing import HandlerTest
from .view import View

__all__ = [
    "CHANNEL_OPTIONS",
    "Coordinator",
    "Handler",
    "HandlerTest",
    "Item",
    "ItemCopy",
    "ItemTarget",
    "Job",
    "LeaderChannel",
    "Login",
    "NoSuchItem",
    "NotExecuted",
    "Owner",
    "OwnerChanged",
    "Pool",
    "PoolWorker",
    "Rejected",
    "Routes",
    "Session",
    "StopTimeout",
    "Tls",
    "View",
    "WorkerState",
]
