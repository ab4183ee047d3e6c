"""The proxy: serves a part of Milvus' gRPC API. It has no state, and reads the catalog for each request."""

from typing import Any

import grpc
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from pymilvus.grpc_gen import common_pb2 as common
from pymilvus.grpc_gen import milvus_pb2 as milvus
from pymilvus.grpc_gen import schema_pb2 as schema
from quorate.v1 import data_pb2 as data
from quorate.v1 import index_pb2 as index
from quorate.v1 import query_pb2 as query
from quorate.v1 import root_pb2 as root
from quorate.v1.assignment_pb2 import WorkKind
from quorate.v1.catalog_pb2 import Collection
from quorate.v1.timestamp_pb2 import AllocTimestampRequest

from quorate_worker import Coordinator, Handler, Rejected

from . import milvus_messages as convert
from . import router
from .errors import Invalid, Unavailable
from .rows import Fields
from .storage import Storage

# Milvus' error codes. pymilvus acts on the first two.
REJECTION_CODES = {"COLLECTION_NOT_FOUND": 100, "INDEX_NOT_FOUND": 700, "COLLECTION_NOT_LOADED": 101}
UNAVAILABLE_CODE = 2
INVALID_CODE = 1100


class Proxy:
    """Each public method implements the call of `MilvusService` that has its name."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._read, self._write = coordinator.read, coordinator.write

    async def Connect(self, request: milvus.ConnectRequest) -> milvus.ConnectResponse:
        return milvus.ConnectResponse(server_info=common.ServerInfo(build_tags="quorate-vector-db-example"))

    async def AllocTimestamp(self, request: milvus.AllocTimestampRequest) -> milvus.AllocTimestampResponse:
        response = await self._read(lambda q: q.timestamps.AllocTimestamp, AllocTimestampRequest(count=1))
        return milvus.AllocTimestampResponse(timestamp=response.first)

    async def CreateCollection(self, request: milvus.CreateCollectionRequest) -> common.Status:
        convert.only_fields(request, "db_name", "collection_name", "schema", "shards_num", "consistency_level")
        if request.shards_num < 0:
            raise Invalid("the number of shards must be positive")
        fields, description = convert.parse_schema(request.schema)
        create = root.CreateCollectionRequest(
            name=request.collection_name, description=description, schema=fields, shards=request.shards_num
        )
        await self._write(lambda q: q.root.CreateCollection, create)
        return common.Status()

    async def DescribeCollection(self, request: milvus.DescribeCollectionRequest) -> milvus.DescribeCollectionResponse:
        return convert.describe_collection(await self._collection(request.collection_name))

    async def ShowCollections(self, request: milvus.ShowCollectionsRequest) -> milvus.ShowCollectionsResponse:
        response, listing = milvus.ShowCollectionsResponse(), root.ListCollectionsRequest()
        while True:
            page = await self._read(lambda q: q.root.ListCollections, listing)
            response.collection_names.extend(collection.name for collection in page.collections)
            if not page.next_token:
                return response
            listing.page.token = page.next_token

    async def DropCollection(self, request: milvus.DropCollectionRequest) -> common.Status:
        await self._write(lambda q: q.root.DropCollection, root.DropCollectionRequest(name=request.collection_name))
        return common.Status()

    async def GetCollectionStatistics(
        self, request: milvus.GetCollectionStatisticsRequest
    ) -> milvus.GetCollectionStatisticsResponse:
        count = data.GetCollectionStatisticsRequest(collection_id=(await self._collection(request.collection_name)).id)
        rows = (await self._read(lambda q: q.data.GetCollectionStatistics, count)).rows
        return milvus.GetCollectionStatisticsResponse(stats=[common.KeyValuePair(key="row_count", value=str(rows))])

    async def Insert(self, request: milvus.InsertRequest) -> milvus.MutationResult:
        async def attempt() -> milvus.MutationResult:
            collection = await self._collection(request.collection_name)
            rows = convert.parse_rows(request, Fields.of(collection.schema))
            await router.insert(self._coordinator, collection, rows)
            ids = schema.IDs(int_id=schema.LongArray(data=rows.ids.tolist()))
            return milvus.MutationResult(IDs=ids, insert_cnt=len(rows), succ_index=range(len(rows)))

        return await router.with_retries(attempt)

    async def Flush(self, request: milvus.FlushRequest) -> milvus.FlushResponse:
        response = milvus.FlushResponse()
        for name in request.collection_names:
            flush = data.FlushRequest(collection_id=(await self._collection(name)).id)
            # The client passes this value back to GetFlushState.
            response.coll_flush_ts[name] = (await self._write(lambda q: q.data.Flush, flush)).until_segment_id
        return response

    async def GetFlushState(self, request: milvus.GetFlushStateRequest) -> milvus.GetFlushStateResponse:
        collection = await self._collection(request.collection_name)
        state = data.GetFlushStateRequest(collection_id=collection.id, until_segment_id=request.flush_ts)
        return milvus.GetFlushStateResponse(flushed=(await self._read(lambda q: q.data.GetFlushState, state)).flushed)

    async def CreateIndex(self, request: milvus.CreateIndexRequest) -> common.Status:
        fields = Fields.of((await self._collection(request.collection_name)).schema)
        await self._write(lambda q: q.index.CreateIndex, convert.parse_index(request, fields))
        return common.Status()

    async def DescribeIndex(self, request: milvus.DescribeIndexRequest) -> milvus.DescribeIndexResponse:
        statistics = index.GetIndexStatisticsRequest(collection=request.collection_name)
        indexes = (await self._read(lambda q: q.index.GetIndexStatistics, statistics)).indexes
        found = [convert.describe_index(each) for each in indexes if request.index_name in ("", each.index.name)]
        if not found:
            raise Rejected("INDEX_NOT_FOUND", "index not found")
        return milvus.DescribeIndexResponse(index_descriptions=found)

    async def DropIndex(self, request: milvus.DropIndexRequest) -> common.Status:
        for each in await self._indexes(request.collection_name):
            if request.index_name in ("", each.name):
                drop = index.DropIndexRequest(collection=request.collection_name, name=each.name)
                await self._write(lambda q: q.index.DropIndex, drop)
        return common.Status()

    async def LoadCollection(self, request: milvus.LoadCollectionRequest) -> common.Status:
        convert.only_fields(request, "db_name", "collection_name", "replica_number", "resource_groups")
        load = query.LoadCollectionRequest(
            collection=request.collection_name,
            replicas=max(0, request.replica_number),
            resource_groups=request.resource_groups,
        )
        await self._write(lambda q: q.query.LoadCollection, load)
        return common.Status()

    async def GetLoadingProgress(self, request: milvus.GetLoadingProgressRequest) -> milvus.GetLoadingProgressResponse:
        state = query.GetLoadStateRequest(collection=request.collection_name, partitions=request.partition_names)
        progress = (await self._read(lambda q: q.query.GetLoadState, state)).progress
        if progress.state == query.LOAD_STATE_NOT_LOADED:
            raise Rejected("COLLECTION_NOT_LOADED", "collection not loaded")
        return milvus.GetLoadingProgressResponse(progress=progress.percent)

    async def ReleaseCollection(self, request: milvus.ReleaseCollectionRequest) -> common.Status:
        release = query.ReleaseCollectionRequest(collection=request.collection_name)
        await self._write(lambda q: q.query.ReleaseCollection, release)
        return common.Status()

    async def Search(self, request: milvus.SearchRequest) -> milvus.SearchResults:
        async def attempt() -> milvus.SearchResults:
            collection = await self._collection(request.collection_name)
            fields = Fields.of(collection.schema)
            metrics = {each.field_id: each.metric_type for each in await self._indexes(collection.name)}
            search = convert.parse_query(request, fields, metrics.get(fields.vector.id))
            return convert.search_results(await router.search(self._coordinator, collection, search), search, fields)

        return await router.with_retries(attempt)

    async def _collection(self, name: str) -> Collection:
        request = root.DescribeCollectionRequest(name=name)
        return (await self._read(lambda q: q.root.DescribeCollection, request)).collection

    async def _indexes(self, collection: str) -> list[index.IndexInfo]:
        request = index.ListIndexesRequest(collection=collection)
        return list((await self._read(lambda q: q.index.ListIndexes, request)).indexes)


def method_handler(proxy: Proxy, name: str, request_type: Any, response_type: Any) -> grpc.RpcMethodHandler[Any, Any]:
    """Milvus reports errors in the response, not as a gRPC status."""

    async def handle(request: Message, context: grpc.aio.ServicerContext[Message, Message]) -> Any:
        if not hasattr(proxy, name):
            await context.abort(
                grpc.StatusCode.UNIMPLEMENTED, f"not implemented: {name}, in Quorate's example database"
            )
        try:
            databases = {value for key, value in context.invocation_metadata() or () if key == "dbname"}
            if (databases | {getattr(request, "db_name", "")}) - {"", "default"}:
                raise Invalid("not implemented: databases other than the default one")
            return await getattr(proxy, name)(request)
        except Rejected as error:
            code, reason = REJECTION_CODES.get(error.reason, INVALID_CODE), str(error)
        except Invalid as error:
            code, reason = INVALID_CODE, str(error)
        except Unavailable as error:
            code, reason = UNAVAILABLE_CODE, str(error)
        status = common.Status(error_code=common.UnexpectedError, code=code, reason=reason)
        return status if response_type is common.Status else response_type(status=status)

    return grpc.unary_unary_rpc_method_handler(handle, request_type.FromString, response_type.SerializeToString)


def setup(coordinator: Coordinator, storage: Storage, server: grpc.aio.Server) -> dict[WorkKind.ValueType, Handler]:
    proxy, service = Proxy(coordinator), milvus.DESCRIPTOR.services_by_name["MilvusService"]
    handlers = {
        each.name: method_handler(proxy, each.name, GetMessageClass(each.input_type), GetMessageClass(each.output_type))
        for each in service.methods
    }
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service.full_name, handlers)])
    return {}
