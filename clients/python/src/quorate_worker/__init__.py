"""A Quorate worker for asyncio: follows the leader, keeps a session and runs assignments.

It needs only grpcio and the code generated from proto/quorate/v1, and knows nothing of vectors.
"""

from .assignments import Handler, Job
from .coordinator import CHANNEL_OPTIONS, Coordinator, Rejected
from .session import Session
from .view import View

__all__ = ["CHANNEL_OPTIONS", "Coordinator", "Handler", "Job", "Rejected", "Session", "View"]
