"""Search results, and how to merge them."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
from vector_db_rpc import node_pb2

from .rows import Ids, decode_vectors


@dataclass(frozen=True)
class Hits:
    """One row for each query vector. A lower distance is closer in every metric; infinity marks an empty slot."""

    ids: Ids
    distances: NDArray[np.float32]

    @staticmethod
    def merge(parts: Sequence[Hits], query: node_pb2.Query) -> Hits:
        """Does not remove duplicates: a view covers each row exactly once."""
        count = len(decode_vectors(query.vectors, query.dimension))
        ids = np.hstack([np.empty((count, 0), np.int64), *(part.ids for part in parts)])
        distances = np.hstack([np.empty((count, 0), np.float32), *(part.distances for part in parts)])
        best = np.argsort(distances, axis=1)[:, : query.limit]
        return Hits(np.take_along_axis(ids, best, axis=1), np.take_along_axis(distances, best, axis=1))

    @staticmethod
    def decode(message: node_pb2.Hits) -> Hits:
        ids, distances = np.frombuffer(message.ids, "<i8"), np.frombuffer(message.distances, "<f4")
        return Hits(ids.reshape(message.queries, -1), distances.reshape(message.queries, -1))

    def encode(self) -> node_pb2.Hits:
        return node_pb2.Hits(queries=len(self.ids), ids=self.ids.tobytes(), distances=self.distances.tobytes())
