"""The one schema that the example supports, and batches of its rows."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
from quorate.v1.catalog_pb2 import DATA_TYPE_FLOAT_VECTOR, DATA_TYPE_INT64, Field, Schema
from vector_db_rpc import node_pb2

from .errors import Invalid

Ids = NDArray[np.int64]
Vectors = NDArray[np.float32]


@dataclass(frozen=True)
class Fields:
    key: Field
    vector: Field

    @staticmethod
    def of(schema: Schema) -> Fields:
        keys = [f for f in schema.fields if f.primary_key and f.data_type == DATA_TYPE_INT64]
        vectors = [f for f in schema.fields if f.data_type == DATA_TYPE_FLOAT_VECTOR and not f.nullable]
        if (len(keys), len(vectors), len(schema.fields)) != (1, 1, 2):
            raise Invalid("not implemented: schemas other than one INT64 primary key and one FLOAT_VECTOR")
        if keys[0].auto_id:
            raise Invalid("not implemented: auto_id, because only the primary key identifies a retried insert")
        return Fields(keys[0], vectors[0])


@dataclass(frozen=True)
class Rows:
    ids: Ids
    vectors: Vectors

    def __len__(self) -> int:
        return len(self.ids)

    def __getitem__(self, selection: slice | NDArray[np.bool_]) -> Rows:
        return Rows(self.ids[selection], self.vectors[selection])

    @staticmethod
    def join(parts: Sequence[Rows]) -> Rows:
        return Rows(np.concatenate([part.ids for part in parts]), np.concatenate([part.vectors for part in parts]))

    @staticmethod
    def decode(message: node_pb2.Rows) -> Rows:
        return Rows(np.frombuffer(message.ids, "<i8"), decode_vectors(message.vectors, message.dimension))

    def encode(self) -> node_pb2.Rows:
        return node_pb2.Rows(dimension=self.vectors.shape[1], ids=self.ids.tobytes(), vectors=self.vectors.tobytes())


def decode_vectors(data: bytes, dimension: int) -> Vectors:
    return np.frombuffer(data, "<f4").reshape(-1, dimension)
