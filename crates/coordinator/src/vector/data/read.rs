//! Queries on segments and channels. A `rows` parameter is the coordinator's table storage, not entities.
//!
//! A page of a listing scans a bounded number of segments, so a filter that matches few of a million segments
//! is not slow. A query for unflushed segments visits no others.

use quorate_state::{FixedKey, Page, PageRequest, Rows, ValueRule, truncated};
use quorate_types::LogTime;

use super::checkpoint::{self, CHECKPOINTS, Checkpoint};
use super::segment::{self, SEGMENTS, Segment};
use super::segment_tables::{self, DROPPED, DataSize, GROWING, SIZES, purge_cutoff};
use crate::object_id::{CollectionId, PartitionId, SegmentId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::segment_state::SegmentState;
use crate::vector::catalog::collection::check_exists;
use crate::vector::catalog::collection::{self, Collection};
use crate::vector::catalog::partition;
use crate::work::item::WorkItemId;
use crate::{session, work};

/// Selects the segments of a listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentFilter {
    /// Only segments in one of these states. Empty means any state.
    pub states: Vec<SegmentState>,
    /// Only segments of this partition.
    pub partition: Option<PartitionId>,
    /// Only segments of this shard.
    pub shard: Option<u32>,
}

impl SegmentFilter {
    fn matches(&self, segment: &Segment) -> bool {
        (self.states.is_empty() || self.states.contains(&segment.state))
            && self
                .partition
                .is_none_or(|partition| partition == segment.partition)
            && self.shard.is_none_or(|shard| shard == segment.shard)
    }

    fn selects_only_unflushed(&self) -> bool {
        !self.states.is_empty() && self.states.iter().all(|state| state.is_unflushed())
    }
}

/// Whether a channel's data node is consuming it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChannelState {
    /// The channel is unassigned, or its data node has not confirmed that it consumes it.
    ToWatch,
    /// The data node consumes the channel.
    Watched,
    /// The data node must release the channel.
    ToRelease,
}

/// The channel through which the rows of a shard arrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Channel {
    /// The collection.
    pub collection: CollectionId,
    /// The index of the shard in the collection, from 0.
    pub shard: u32,
    /// The name of the virtual channel.
    pub name: String,
    /// Whether it is being consumed.
    pub state: ChannelState,
    /// The data node that it is assigned to.
    pub worker: Option<ChannelWorker>,
    /// How far it has been consumed. `None` means that it is read from the beginning.
    pub checkpoint: Option<Checkpoint>,
}

/// The data node of a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelWorker {
    /// The worker id.
    pub id: WorkerId,
    /// The worker's name; empty if its session has ended.
    pub name: String,
    /// The `host:port` of the worker's service; empty if its session has ended.
    pub address: String,
}

/// The key to resume after, without the table's tag. A client can forge a token, so the key may be invalid.
fn resume_key<K: FixedKey>(page: &PageRequest, prefix: &[u8]) -> Result<Option<K>, Rejection> {
    let Some(key) = page.after(prefix)? else {
        return Ok(None);
    };
    let read = K::read(&key[1..]).map(|(key, _)| key);
    read.map(Some)
        .ok_or_else(|| Rejection::invalid("page.token", ValueRule::BadToken))
}

pub(crate) fn list(
    rows: &impl Rows,
    collection: CollectionId,
    filter: &SegmentFilter,
    page: &PageRequest,
) -> Result<Page<Segment>, Rejection> {
    // The segments of a dropped collection remain until they are purged, which can happen between two pages.
    if page.token.is_empty()
        && segment::of_collection(rows, collection, SegmentId(0))
            .next()
            .is_none()
    {
        check_exists(rows, collection)?;
    }
    let after = resume_key::<(CollectionId, SegmentId)>(page, &SEGMENTS.prefix(collection))?;
    let after = after.map_or(SegmentId(0), |(_, id)| id);
    let to_item = |segment: Segment| {
        let key = SEGMENTS.key((collection, segment.id));
        (key, filter.matches(&segment).then_some(segment))
    };
    if filter.selects_only_unflushed() {
        page.collect_filtered(segment_tables::unflushed(rows, collection, after).map(to_item))
    } else {
        page.collect_filtered(segment::of_collection(rows, collection, after).map(to_item))
    }
}

pub(crate) fn list_dropped(rows: &impl Rows, page: &PageRequest) -> Result<Page<Segment>, Rejection> {
    let after = page.after(&DROPPED.table_prefix())?;
    let found = rows.scan(DROPPED.table_prefix(), after.as_deref());
    page.collect(found.filter_map(|(key, _)| {
        let ((_, (collection, id)), _) = <(u64, (CollectionId, SegmentId))>::read(&key[1..])?;
        Some((key.to_vec(), segment::get(rows, collection, id)?))
    }))
}

/// Whether a flush is complete. Checks `segments`, or if that is empty, all segments with ids up to
/// `max_id`, in one collection or in all.
pub(crate) fn is_flushed(
    rows: &impl Rows,
    collection: Option<CollectionId>,
    segments: &[SegmentId],
    max_id: SegmentId,
) -> Result<bool, Rejection> {
    let Some(collection) = collection else {
        return Ok(segment_tables::unflushed_ids(rows, None).all(|id| id > max_id));
    };
    check_exists(rows, collection)?;
    if segments.is_empty() {
        return Ok(segment_tables::unflushed_ids(rows, Some(collection)).all(|id| id > max_id));
    }
    let mut is_flushed = true;
    for id in segments {
        is_flushed &= !segment::find(rows, collection, *id)?.state.is_unflushed();
    }
    Ok(is_flushed)
}

pub(crate) fn size(
    rows: &impl Rows,
    collection: CollectionId,
    partition: Option<PartitionId>,
) -> Result<DataSize, Rejection> {
    check_exists(rows, collection)?;
    let Some(id) = partition else {
        let sizes = SIZES.scan(rows, SIZES.prefix(collection), None);
        return Ok(sizes.fold(DataSize::default(), |sum, (_, size)| sum.plus(size)));
    };
    if !partition::exists(rows, collection, id) {
        let parent = collection::by_id(rows, collection);
        return Err(Rejection::PartitionNotFound {
            collection: parent.map_or_else(String::new, |parent| truncated(&parent.name)),
            name: id.to_string(),
        });
    }
    // A partition without segments has no stored size.
    Ok(SIZES.get(rows, (collection, id)).unwrap_or_default())
}

/// The unflushed segments of a channel, in id order. A data node that takes over the channel resumes them.
pub(crate) fn unflushed_segments<R: Rows>(
    rows: &R,
    collection: CollectionId,
    shard: u32,
) -> impl Iterator<Item = Segment> + use<'_, R> {
    let unflushed = segment_tables::unflushed(rows, collection, SegmentId(0));
    unflushed.filter(move |segment| segment.shard == shard)
}

pub(crate) fn channel(rows: &impl Rows, collection: CollectionId, shard: u32) -> Result<Channel, Rejection> {
    let parent =
        collection::by_id(rows, collection).ok_or(Rejection::CollectionIdNotFound { id: collection })?;
    build_channel(rows, &parent, shard).ok_or(Rejection::ChannelNotFound { collection, shard })
}

fn build_channel(rows: &impl Rows, parent: &Collection, shard: u32) -> Option<Channel> {
    let collection = parent.id;
    let name = parent.shards.get(shard as usize)?.virtual_channel.clone();
    let work = WorkItemId::DataChannel { collection, shard };
    let mut state = ChannelState::ToWatch;
    let holder = work::work_state(rows, work).and_then(|work_state| work_state.holder);
    let worker = holder.map(|id| {
        let live = work::worker::get(rows, id)
            .and_then(|worker| worker.session)
            .and_then(|id| session::get(rows, id));
        // `held_epoch` is the epoch of the session in which the worker last confirmed the assignment.
        let assignment = work::worker::assignment(rows, id, work);
        if assignment.is_some_and(|assignment| assignment.release) {
            state = ChannelState::ToRelease;
        } else if live.is_some()
            && assignment.map(|assignment| assignment.held_epoch) == live.as_ref().map(|live| live.epoch)
        {
            state = ChannelState::Watched;
        }
        let (name, address) =
            live.map_or_else(Default::default, |live| (live.worker.name, live.worker.address));
        ChannelWorker { id, name, address }
    });
    Some(Channel {
        collection,
        shard,
        name,
        state,
        worker,
        checkpoint: checkpoint::get(rows, (collection, shard)),
    })
}

/// Lists the channels of one collection or of all, ordered by collection and shard.
pub(crate) fn channels(
    rows: &impl Rows,
    collection: Option<CollectionId>,
    page: &PageRequest,
) -> Result<Page<Channel>, Rejection> {
    let prefix = match collection {
        Some(id) => {
            check_exists(rows, id)?;
            CHECKPOINTS.prefix(id)
        }
        None => CHECKPOINTS.table_prefix(),
    };
    let after = resume_key::<(CollectionId, u32)>(page, &prefix)?;
    let first = collection.or(after.map(|(id, _)| id));
    // Subtract one to start at the collection in which the previous page ended: it may have more shards.
    let first = first.map_or(0, |id| id.0.saturating_sub(1));
    let mut next = collection::next_after(rows, CollectionId(first));
    let collections = std::iter::from_fn(|| {
        let parent = next.take()?;
        if collection.is_none() {
            next = collection::next_after(rows, parent.id);
        }
        Some(parent)
    });
    let found = collections.flat_map(|parent| {
        let shards = 0..parent.shards.len() as u32;
        let channels = shards.filter_map(|shard| {
            let channel = (parent.id, shard);
            let is_later = after.is_none_or(|after| channel > after);
            is_later.then(|| Some((CHECKPOINTS.key(channel), build_channel(rows, &parent, shard)?)))?
        });
        channels.collect::<Vec<_>>()
    });
    page.collect(found)
}

/// Scans all growing segments.
pub(crate) fn due_for_sealing<R: Rows>(
    rows: &R,
    now: LogTime,
) -> impl Iterator<Item = (CollectionId, SegmentId)> + use<'_, R> {
    let growing = GROWING
        .scan(rows, GROWING.table_prefix(), None)
        .filter_map(|(key, id)| {
            let (collection, _) = CollectionId::read(&key[1..])?;
            segment::get(rows, collection, id)
        });
    let due = growing.filter(move |segment| segment.should_seal(now));
    due.map(|segment| (segment.collection, segment.id))
}

pub(crate) fn any_to_purge(rows: &impl Rows, now: LogTime) -> bool {
    purge_cutoff(now).is_some_and(|cutoff| segment_tables::dropped_by(rows, cutoff).next().is_some())
}
