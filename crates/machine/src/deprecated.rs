//! Deprecated aliases for renamed methods of the types that a `quorate` replica takes or returns.

use quorate_coordinator::{
    CollectionId, Job, QueryReplicaId, Segment, ShardSegment, UnassignedWork, WorkItemId, WorkKind,
    WorkState, WorkerId, WorkerUpdate,
};
use quorate_kv::{KvCommand, KvRequirement};
use quorate_state::Change;
use quorate_types::{ClientId, Index, LogTime};

use crate::command::Command;
use crate::image::StateImage;
use crate::reply::Outcome;

macro_rules! renamed {
    ($($old:ident => $new:ident($($argument:ident: $type:ty),*) -> $result:ty, $note:literal;)+) => {
        impl StateImage {$(
            #[doc(hidden)]
            #[deprecated(since = "0.3.0", note = $note)]
            pub fn $old(&self, $($argument: $type),*) -> $result {
                self.$new($($argument),*)
            }
        )+}
    };
}

renamed! {
    position => applied_index()
        -> Option<Index>, "use `applied_index`";
    complete => fill_rows(command: &Command, outcome: Outcome)
        -> Option<Outcome>, "use `fill_rows`";
    chores => jobs()
        -> impl Iterator<Item = Job>, "use `jobs`";
    work_news => worker_updates(change: &Change)
        -> Vec<(WorkerId, WorkerUpdate)>, "use `worker_updates`";
    holding => work_state(work: WorkItemId)
        -> Option<WorkState>, "use `work_state`";
    has_segments_to_forget => has_segments_to_purge(now: LogTime)
        -> bool, "use `has_segments_to_purge`";
    remembered => cached_result(client: ClientId, sequence: u64)
        -> Option<Outcome>, "use `cached_result`";
    free_works => unassigned_work(kind: WorkKind)
        -> impl Iterator<Item = (LogTime, WorkItemId)>, "use `unassigned_work`";
    free_works_after => unassigned_work_after(kind: WorkKind, after: Option<UnassignedWork>)
        -> impl Iterator<Item = UnassignedWork>, "use `unassigned_work_after`";
    works => work_items(kind: WorkKind, collection: CollectionId)
        -> impl Iterator<Item = (WorkItemId, WorkState)>, "use `work_items`";
    works_of_scope => work_items_of_scope(kind: WorkKind, collection: CollectionId, scope: u64)
        -> impl Iterator<Item = (WorkItemId, WorkState)>, "use `work_items_of_scope`";
    open_segments => unflushed_segments(collection: CollectionId, shard: u32)
        -> impl Iterator<Item = Segment>, "use `unflushed_segments`";
    open_shard_segments => unflushed_shard_segments(shard: WorkItemId)
        -> impl Iterator<Item = ShardSegment>, "use `unflushed_shard_segments`";
    replica_at => replica_served_by(worker: WorkerId, collection: CollectionId)
        -> Option<QueryReplicaId>, "use `replica_served_by`";
}

impl Command {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `as_kv` and `requirement`")]
    pub fn need(&self) -> Option<KvRequirement<'_>> {
        self.as_kv()?.requirement()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `as_kv` and `grows_store`")]
    pub fn grows_kv(&self) -> bool {
        self.as_kv().is_some_and(KvCommand::grows_store)
    }
}
