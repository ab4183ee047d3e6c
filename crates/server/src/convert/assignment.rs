//! What workers are told of their work, and what they say of it.

use quorate_api::v1;
use quorate_api::v1::work_report::Said as Wire;
use quorate_replica::machine::{
    Assignment, BuiltIndex, CollectionId, Image, IndexId, QueryReplicaId, Said, SegmentId, Work, WorkKind,
    WorkReport,
};
use quorate_types::limits::REPORTS_PER_MESSAGE_MAX;

use super::{Malformed, count, data, index};

/// A work by its numbers.
pub(crate) fn work(work: Work) -> v1::Work {
    let mut shown = v1::Work {
        kind: kind(work.kind()).into(),
        collection_id: work.collection().0,
        ..Default::default()
    };
    match work {
        Work::DataChannel { shard, .. } => shown.shard = shard,
        Work::QueryChannel { replica, shard, .. } => (shown.replica_id, shown.shard) = (replica.0, shard),
        Work::QuerySegment { replica, segment, .. } => {
            (shown.replica_id, shown.segment_id) = (replica.0, segment.0);
        }
        Work::IndexTask { segment, index, .. } => (shown.segment_id, shown.index_id) = (segment.0, index.0),
    }
    shown
}

/// What it is.
pub(super) fn kind(kind: WorkKind) -> v1::WorkKind {
    match kind {
        WorkKind::DataChannel => v1::WorkKind::DataChannel,
        WorkKind::QueryChannel => v1::WorkKind::QueryChannel,
        WorkKind::QuerySegment => v1::WorkKind::QuerySegment,
        WorkKind::IndexTask => v1::WorkKind::IndexTask,
    }
}

fn work_from(asked: &v1::Work) -> Result<Work, Malformed> {
    let collection = CollectionId(asked.collection_id);
    let (replica, segment) = (QueryReplicaId(asked.replica_id), SegmentId(asked.segment_id));
    let kind = v1::WorkKind::try_from(asked.kind).map_err(|_| Malformed::unknown("kind", asked.kind))?;
    let shard = asked.shard;
    let work = match kind {
        v1::WorkKind::Unspecified => return Err(Malformed::missing("kind")),
        v1::WorkKind::DataChannel => Work::DataChannel { collection, shard },
        v1::WorkKind::QueryChannel => Work::QueryChannel {
            collection,
            replica,
            shard,
        },
        v1::WorkKind::QuerySegment => Work::QuerySegment {
            collection,
            replica,
            segment,
        },
        v1::WorkKind::IndexTask => Work::IndexTask {
            collection,
            segment,
            index: IndexId(asked.index_id),
        },
    };
    // Somebody who fills in more than the kind has means another work.
    if self::work(work) != *asked {
        return Err(Malformed::new("kind", "does not use all of the ids that are set"));
    }
    Ok(work)
}

/// An assignment with what its worker needs to know to act.
pub(crate) fn assignment(image: &Image, given: &Assignment) -> v1::Assignment {
    let mut told = v1::Assignment {
        work: Some(work(given.work)),
        generation: given.generation,
        release: given.release,
        ..Default::default()
    };
    if given.release {
        return told;
    }
    let collection = given.work.collection();
    match given.work {
        Work::DataChannel { shard, .. } => told.channel = channel(image, collection, shard),
        Work::QueryChannel { shard, .. } => {
            let checkpoint = image.channel(collection, shard).ok();
            let checkpoint = checkpoint
                .and_then(|channel| channel.checkpoint)
                .map(data::checkpoint);
            let channel = channel(image, collection, shard);
            told.channel = channel.map(|channel| v1::ChannelDetails {
                checkpoint,
                ..channel
            });
        }
        Work::QuerySegment { segment, .. } | Work::IndexTask { segment, .. } => {
            told.segment = image
                .segment(collection, segment)
                .map(|segment| v1::SegmentDetails {
                    partition_id: segment.partition.0,
                    shard: segment.shard,
                    rows: segment.rows,
                    bytes: segment.bytes,
                });
        }
    }
    if let Work::IndexTask { index, .. } = given.work {
        told.index = image.index(collection, index).map(index::to_proto);
    }
    told
}

fn channel(image: &Image, collection: CollectionId, shard: u32) -> Option<v1::ChannelDetails> {
    let collection = image.describe_collection_by_id(collection).ok()?;
    let shard = collection.shards.get(usize::try_from(shard).ok()?)?;
    Some(v1::ChannelDetails {
        virtual_channel: shard.virtual_channel.clone(),
        physical_channel: shard.physical_channel.clone(),
        collection: collection.name,
        checkpoint: None,
    })
}

/// Checks what a worker says.
pub(crate) fn reports(said: Vec<v1::WorkReport>) -> Result<Vec<WorkReport>, Malformed> {
    count("reports", said.len(), REPORTS_PER_MESSAGE_MAX)?;
    let checked = said
        .into_iter()
        .enumerate()
        .map(|(place, said)| report(said).map_err(|malformed| malformed.under(&format!("reports[{place}]"))));
    checked.collect()
}

fn report(report: v1::WorkReport) -> Result<WorkReport, Malformed> {
    let work = report.work.ok_or_else(|| Malformed::missing("work"))?;
    let work = work_from(&work).map_err(|malformed| malformed.under("work"))?;
    let said = match report.said.ok_or_else(|| Malformed::missing("said"))? {
        Wire::Held(generation) => Said::Held { generation },
        Wire::Released(_) => Said::Released,
        // What is too long is cut where it is decided.
        Wire::Failed(why) => Said::Failed { why },
        Wire::Built(_) if work.kind() != WorkKind::IndexTask => {
            return Err(Malformed::new("built", "is valid only for an index task"));
        }
        // Too many files are a failure of the task, not of the stream.
        Wire::Built(v1::BuiltIndex { files, bytes }) => Said::Built(BuiltIndex { files, bytes }),
    };
    Ok(WorkReport { work, said })
}

#[cfg(test)]
mod tests {
    use super::*;

    const C: CollectionId = CollectionId(3);

    fn works() -> [Work; 4] {
        let (replica, segment) = (QueryReplicaId(4), SegmentId(5));
        [
            Work::DataChannel {
                collection: C,
                shard: 1,
            },
            Work::QueryChannel {
                collection: C,
                replica,
                shard: 1,
            },
            Work::QuerySegment {
                collection: C,
                replica,
                segment,
            },
            Work::IndexTask {
                collection: C,
                segment,
                index: IndexId(6),
            },
        ]
    }

    #[test]
    fn works_come_back_as_they_were_told() {
        for work in works() {
            assert_eq!(work_from(&self::work(work)), Ok(work), "{work}");
        }
    }

    #[test]
    fn what_is_no_report_names_the_field() {
        let of = |change: fn(&mut v1::WorkReport)| {
            let [channel, ..] = works();
            let mut report = v1::WorkReport {
                work: Some(work(channel)),
                said: Some(Wire::Held(0)),
            };
            change(&mut report);
            reports(vec![v1::WorkReport::clone(&report)])
        };
        let numbers = |change: fn(&mut v1::Work)| {
            let [channel, ..] = works();
            let mut work = work(channel);
            change(&mut work);
            work_from(&work).map(|work| {
                vec![WorkReport {
                    work,
                    said: Said::Released,
                }]
            })
        };
        let cases: Vec<(&str, Result<Vec<WorkReport>, Malformed>, &str)> = vec![
            ("no work", of(|report| report.work = None), "reports[0].work"),
            ("nothing said", of(|report| report.said = None), "reports[0].said"),
            (
                "a channel that was built",
                of(|report| report.said = Some(Wire::Built(v1::BuiltIndex::default()))),
                "reports[0].built",
            ),
            (
                "too many",
                reports(vec![v1::WorkReport::default(); REPORTS_PER_MESSAGE_MAX + 1]),
                "reports",
            ),
            ("no kind", numbers(|work| work.kind = 0), "kind"),
            ("a kind of the future", numbers(|work| work.kind = 9), "kind"),
            ("a number too many", numbers(|work| work.segment_id = 9), "kind"),
        ];
        for (case, got, field) in cases {
            assert_eq!(
                got.map_err(|malformed| malformed.field),
                Err(field.to_owned()),
                "{case}"
            );
        }
        assert!(of(|_| ()).is_ok());
    }
}
