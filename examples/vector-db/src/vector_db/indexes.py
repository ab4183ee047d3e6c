"""Builds and searches the index of one segment, with faiss."""

from collections.abc import Callable
from dataclasses import dataclass

import faiss
import numpy as np
from quorate.v1.index_pb2 import IndexInfo
from vector_db_rpc.node_pb2 import Query

from .errors import Invalid
from .hits import Hits
from .rows import Rows, Vectors, decode_vectors

METRICS = {"L2": faiss.METRIC_L2, "IP": faiss.METRIC_INNER_PRODUCT, "COSINE": faiss.METRIC_INNER_PRODUCT}
# faiss needs this many training vectors for each list of an IVF index.
ROWS_PER_LIST = 39
ROWS_PER_STEP = 4096


def build(info: IndexInfo, vectors: Vectors, progress: Callable[[], None]) -> bytes:
    match info.index_type:
        case "IVF_FLAT" | "AUTOINDEX" if info.metric_type in METRICS:
            lists = min(int(info.params.get("nlist", "128")), max(1, len(vectors) // ROWS_PER_LIST))
            description = f"IVF{lists},Flat"
        case "HNSW":
            description = f"HNSW{info.params.get('M', '16')},Flat"
        case _:
            raise Invalid(f"not implemented: this {info.index_type} index")
    index = faiss.index_factory(vectors.shape[1], description, METRICS[info.metric_type])
    if isinstance(index, faiss.IndexHNSW):
        index.hnsw.efConstruction = int(info.params.get("efConstruction", "100"))
    vectors = prepared(vectors, info.metric_type)
    index.train(vectors)
    for start in range(0, len(vectors), ROWS_PER_STEP):
        index.add(vectors[start : start + ROWS_PER_STEP])
        progress()
    return faiss.serialize_index(index).tobytes()


def load(content: bytes) -> faiss.Index:
    return faiss.deserialize_index(np.frombuffer(content, np.uint8))


def prepared(vectors: Vectors, metric: str) -> Vectors:
    """The cosine is the inner product of unit vectors."""
    if metric == "COSINE":
        vectors = vectors.copy()
        faiss.normalize_L2(vectors)
    return vectors


@dataclass(frozen=True)
class Searchable:
    """A segment in memory. Without an index for the query's metric, a search compares every row."""

    rows: Rows
    index: faiss.Index | None = None
    index_metric: str = ""

    def search(self, query: Query) -> Hits:
        vectors = prepared(decode_vectors(query.vectors, query.dimension), query.metric)
        limit = min(query.limit, len(self.rows))
        if self.index is None or self.index_metric != query.metric:
            rows = prepared(self.rows.vectors, query.metric)
            scores, offsets = faiss.knn(vectors, rows, limit, METRICS[query.metric])
        else:
            scores, offsets = self.index.search(vectors, limit, params=self._parameters(query))
        distances = np.where(offsets < 0, np.inf, scores if query.metric == "L2" else -scores)
        return Hits(self.rows.ids[offsets], distances.astype(np.float32))

    def _parameters(self, query: Query) -> faiss.SearchParameters:
        if isinstance(self.index, faiss.IndexHNSW):
            hnsw = faiss.SearchParametersHNSW()
            hnsw.efSearch = max(query.ef, query.limit)
            return hnsw
        ivf = faiss.SearchParametersIVF()
        ivf.nprobe = query.nprobe
        return ivf
