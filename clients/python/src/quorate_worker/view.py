"""A shard's view: where each of its segments is searched. The rules are those of assignment.proto."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from quorate.v1.assignment_pb2 import ShardSegment, ShardView


@dataclass(frozen=True)
class View:
    """Immutable, so that a search uses one view from start to end."""

    segments: Mapping[int, ShardSegment] = field(default_factory=dict)
    # The addresses of query nodes, by worker id.
    addresses: Mapping[int, str] = field(default_factory=dict)
    last_segment_id: int = 0

    def updated(self, update: ShardView) -> View:
        base = View() if update.anew else self
        segments = {**base.segments, **{segment.segment_id: segment for segment in update.segments}}
        for segment_id in update.gone_segment_ids:
            segments.pop(segment_id, None)
        addresses = {**base.addresses, **{node.worker_id: node.address for node in update.nodes}}
        return View(segments, addresses, update.last_segment_id)

    def is_at_leader(self, segment_id: int) -> bool:
        """Whether the shard leader searches this segment's rows itself (rule 10)."""
        segment = self.segments.get(segment_id)
        if segment is None:
            return segment_id > self.last_segment_id
        return segment.place in (ShardSegment.PLACE_GROWING, ShardSegment.PLACE_LEADER)
