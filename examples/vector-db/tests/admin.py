"""Reads the cluster's state without any of the example's code, so that a bug there cannot hide itself."""

import grpc
import numpy as np
import pyarrow.parquet as pq
from quorate.v1 import cluster_pb2_grpc, data_pb2_grpc, query_pb2_grpc, root_pb2_grpc, session_pb2_grpc, work_pb2_grpc
from quorate.v1 import data_pb2 as data
from quorate.v1.cluster_pb2 import ROLE_LEADER, StatusRequest
from quorate.v1.common_pb2 import Page
from quorate.v1.garbage_pb2 import ListDroppedIndexesRequest, ListDroppedSegmentsRequest
from quorate.v1.garbage_pb2_grpc import GarbageStub
from quorate.v1.index_pb2 import GetSegmentIndexesRequest
from quorate.v1.index_pb2_grpc import SegmentIndexesStub
from quorate.v1.query_pb2 import GetShardLeadersRequest
from quorate.v1.root_pb2 import DescribeCollectionRequest
from quorate.v1.session_pb2 import ListSessionsRequest
from quorate.v1.work_pb2 import ListWorkersRequest


def binlog_paths(segments):
    return {file.path for segment in segments for binlog in segment.binlogs for file in binlog.files}


class Admin:
    def __init__(self, cluster):
        self.cluster = cluster

    def leader(self):
        def find():
            for name, address in self.cluster.addresses.items():
                with grpc.insecure_channel(address) as channel:
                    try:
                        if cluster_pb2_grpc.ClusterStub(channel).Status(StatusRequest(), timeout=5).role == ROLE_LEADER:
                            return name
                    except grpc.RpcError:
                        continue
            return None

        return self.cluster.wait_for("a leader", find)

    def call(self, stub, method, request):
        def attempt():
            with grpc.insecure_channel(self.cluster.addresses[self.leader()]) as channel:
                try:
                    return [getattr(stub(channel), method)(request, timeout=30)]
                except grpc.RpcError as error:
                    if "quorate-leader-address" not in dict(error.trailing_metadata()):
                        raise
                    return None

        return self.cluster.wait_for(method, attempt)[0]

    def collection(self, name):
        return self.call(root_pb2_grpc.RootStub, "DescribeCollection", DescribeCollectionRequest(name=name)).collection

    def sessions(self):
        sessions = self.call(session_pb2_grpc.SessionsStub, "ListSessions", ListSessionsRequest()).sessions
        return {session.worker.name: (session.session_id, session.epoch) for session in sessions}

    def assignment_counts(self):
        workers = self.call(work_pb2_grpc.WorkersStub, "ListWorkers", ListWorkersRequest()).workers
        return {worker.session.worker.name: sum(load.count for load in worker.loads) for worker in workers}

    def channels(self, name):
        request = data.ListChannelsRequest(collection_id=self.collection(name).id)
        return self.call(data_pb2_grpc.DataStub, "ListChannels", request).channels

    def shard_leaders(self, name):
        response = self.call(query_pb2_grpc.QueryStub, "GetShardLeaders", GetShardLeadersRequest(collection=name))
        return [leader.node.name for shard in response.shards for leader in shard.leaders]

    def segments(self, name):
        request = data.ListSegmentsRequest(collection_id=self.collection(name).id, page=Page(rows=1000))
        listing = self.call(data_pb2_grpc.DataStub, "ListSegments", request)
        assert not listing.next_token
        ids = [segment.id for segment in listing.segments if segment.state != data.SEGMENT_STATE_DROPPED]
        request = data.GetSegmentInfoRequest(collection_id=request.collection_id, segment_ids=ids)
        return self.call(data_pb2_grpc.DataStub, "GetSegmentInfo", request).segments

    def stored_rows(self, name):
        """The ids and vectors in the Parquet files that Quorate has recorded."""
        columns = {"id": [], "embedding": []}
        for segment in self.segments(name):
            for file in (file for binlog in segment.binlogs for file in binlog.files):
                table = pq.read_table(self.cluster.storage / file.path)
                columns[table.column_names[0]].append(np.stack(table.column(0).to_numpy()))
        return np.concatenate(columns["id"]), np.concatenate(columns["embedding"])

    def files(self, collection_id):
        """The binlogs and index files in the storage."""
        paths = self.cluster.storage.glob(f"*/{collection_id}/**/*")
        return {str(path.relative_to(self.cluster.storage)) for path in paths if path.is_file()}

    def recorded_files(self, name):
        segments = self.segments(name)
        paths = binlog_paths(segments)
        for segment in segments:
            request = GetSegmentIndexesRequest(collection_id=segment.collection_id, segment_id=segment.id)
            for index in self.call(SegmentIndexesStub, "GetSegmentIndexes", request).indexes:
                paths.update(index.files)
        return paths

    def has_only_recorded_files(self, name):
        return self.files(self.collection(name).id) == self.recorded_files(name)

    def dropped_files(self, collection_id):
        page = Page(rows=1000)
        segments = self.call(GarbageStub, "ListDroppedSegments", ListDroppedSegmentsRequest(page=page)).segments
        indexes = self.call(GarbageStub, "ListDroppedIndexes", ListDroppedIndexesRequest(page=page)).indexes
        paths = binlog_paths(segment for segment in segments if segment.collection_id == collection_id)
        return paths.union(*(index.files for index in indexes if index.collection_id == collection_id))
