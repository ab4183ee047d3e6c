//! Converts the assignments that are sent to workers, and the reports that workers send back.

use quorate_api::v1;
use quorate_api::v1::work_report::Said as ProtoStatus;
use quorate_coordinator::{
    Assignment, BuiltIndex, CollectionId, IndexId, QueryReplicaId, SegmentId, WorkItemId, WorkKind,
    WorkReport, WorkStatus,
};
use quorate_machine::StateImage;
use quorate_types::limits::REPORTS_PER_MESSAGE_MAX;

use crate::convert::proto::{IntoProto, ProtoEnum, proto_enums};
use crate::convert::{Malformed, convert_list};

proto_enums! {
    WorkKind <=> v1::WorkKind { DataChannel, QueryChannel, QuerySegment, IndexTask }
}

/// Converts a work item (a channel, segment or index task to assign) to the message that identifies it.
pub(crate) fn work_to_proto(work: WorkItemId) -> v1::Work {
    let mut message = v1::Work {
        kind: work.kind().into_proto(),
        collection_id: work.collection().0,
        ..Default::default()
    };
    match work {
        WorkItemId::DataChannel { shard, .. } => message.shard = shard,
        WorkItemId::QueryChannel { replica, shard, .. } => {
            (message.replica_id, message.shard) = (replica.0, shard)
        }
        WorkItemId::QuerySegment { replica, segment, .. } => {
            (message.replica_id, message.segment_id) = (replica.0, segment.0);
        }
        WorkItemId::IndexTask { segment, index, .. } => {
            (message.segment_id, message.index_id) = (segment.0, index.0)
        }
    }
    message
}

pub(crate) fn work_from_proto(message: &v1::Work) -> Result<WorkItemId, Malformed> {
    let collection = CollectionId(message.collection_id);
    let (replica, segment) = (QueryReplicaId(message.replica_id), SegmentId(message.segment_id));
    let shard = message.shard;
    let work = match WorkKind::required("kind", message.kind)? {
        WorkKind::DataChannel => WorkItemId::DataChannel { collection, shard },
        WorkKind::QueryChannel => WorkItemId::QueryChannel {
            collection,
            replica,
            shard,
        },
        WorkKind::QuerySegment => WorkItemId::QuerySegment {
            collection,
            replica,
            segment,
        },
        WorkKind::IndexTask => WorkItemId::IndexTask {
            collection,
            segment,
            index: IndexId(message.index_id),
        },
    };
    // Reject ids that this kind does not use: the sender must have meant a different work item.
    if work_to_proto(work) != *message {
        return Err(Malformed::new("kind", "does not use one of the ids that are set"));
    }
    Ok(work)
}

/// Converts an assignment, and adds the details that the worker needs to carry it out.
pub(crate) fn to_proto(image: &StateImage, assignment: &Assignment) -> v1::Assignment {
    let mut message = v1::Assignment {
        work: Some(work_to_proto(assignment.work)),
        generation: assignment.generation,
        release: assignment.release,
        ..Default::default()
    };
    if assignment.release {
        return message;
    }
    let collection = assignment.work.collection();
    match assignment.work {
        WorkItemId::DataChannel { shard, .. } => message.channel = channel_details(image, collection, shard),
        WorkItemId::QueryChannel { shard, .. } => {
            let checkpoint = image.channel(collection, shard).ok();
            let checkpoint = checkpoint.and_then(|channel| channel.checkpoint).into_proto();
            let channel = channel_details(image, collection, shard);
            message.channel = channel.map(|channel| v1::ChannelDetails {
                checkpoint,
                ..channel
            });
        }
        WorkItemId::QuerySegment { segment, .. } | WorkItemId::IndexTask { segment, .. } => {
            message.segment = image.segment(collection, segment).into_proto();
        }
    }
    if let WorkItemId::IndexTask { index, .. } = assignment.work {
        message.index = image.index(collection, index).into_proto();
    }
    message
}

fn channel_details(image: &StateImage, collection: CollectionId, shard: u32) -> Option<v1::ChannelDetails> {
    let collection = image.describe_collection_by_id(collection).ok()?;
    let shard = collection.shards.get(usize::try_from(shard).ok()?)?;
    Some(v1::ChannelDetails {
        virtual_channel: shard.virtual_channel.clone(),
        physical_channel: shard.physical_channel.clone(),
        collection: collection.name,
        checkpoint: None,
    })
}

pub(crate) fn reports_from_proto(messages: Vec<v1::WorkReport>) -> Result<Vec<WorkReport>, Malformed> {
    convert_list("reports", messages, REPORTS_PER_MESSAGE_MAX, report)
}

pub(crate) fn advanced_from_proto(messages: Vec<v1::Work>) -> Result<Vec<WorkItemId>, Malformed> {
    convert_list("advanced", messages, REPORTS_PER_MESSAGE_MAX, |work| {
        work_from_proto(&work)
    })
}

fn report(report: v1::WorkReport) -> Result<WorkReport, Malformed> {
    let work = report.work.ok_or_else(|| Malformed::missing("work"))?;
    let work = work_from_proto(&work).map_err(|malformed| malformed.nested_in("work"))?;
    // `said` is the protobuf oneof with the status. `Held` means that the worker is serving the item.
    let status = match report.said.ok_or_else(|| Malformed::missing("said"))? {
        ProtoStatus::Held(generation) => WorkStatus::Held { generation },
        ProtoStatus::Released(_) => WorkStatus::Released,
        // The state machine truncates a reason that is too long.
        ProtoStatus::Failed(why) => WorkStatus::Failed { why },
        ProtoStatus::Built(_) if work.kind() != WorkKind::IndexTask => {
            return Err(Malformed::new("built", "is valid only for an index task"));
        }
        // The file count is not checked here: too many files fail the task, not the stream.
        ProtoStatus::Built(v1::BuiltIndex { files, bytes }) => WorkStatus::Built(BuiltIndex { files, bytes }),
    };
    Ok(WorkReport { work, status })
}

#[cfg(test)]
mod tests {
    use super::*;

    const C: CollectionId = CollectionId(3);

    fn work_items() -> [WorkItemId; 4] {
        let (replica, segment) = (QueryReplicaId(4), SegmentId(5));
        [
            WorkItemId::DataChannel {
                collection: C,
                shard: 1,
            },
            WorkItemId::QueryChannel {
                collection: C,
                replica,
                shard: 1,
            },
            WorkItemId::QuerySegment {
                collection: C,
                replica,
                segment,
            },
            WorkItemId::IndexTask {
                collection: C,
                segment,
                index: IndexId(6),
            },
        ]
    }

    #[test]
    fn work_items_round_trip() {
        for work in work_items() {
            assert_eq!(work_from_proto(&work_to_proto(work)), Ok(work), "{work}");
        }
    }

    #[test]
    fn malformed_report_names_the_field() {
        let with_report = |change: fn(&mut v1::WorkReport)| {
            let [channel, ..] = work_items();
            let mut report = v1::WorkReport {
                work: Some(work_to_proto(channel)),
                said: Some(ProtoStatus::Held(0)),
            };
            change(&mut report);
            reports_from_proto(vec![v1::WorkReport::clone(&report)])
        };
        let with_work = |change: fn(&mut v1::Work)| {
            let [channel, ..] = work_items();
            let mut work = work_to_proto(channel);
            change(&mut work);
            work_from_proto(&work).map(|work| {
                vec![WorkReport {
                    work,
                    status: WorkStatus::Released,
                }]
            })
        };
        let cases: Vec<(&str, Result<Vec<WorkReport>, Malformed>, &str)> = vec![
            (
                "no work",
                with_report(|report| report.work = None),
                "reports[0].work",
            ),
            (
                "empty report",
                with_report(|report| report.said = None),
                "reports[0].said",
            ),
            (
                "a built index reported for a channel",
                with_report(|report| report.said = Some(ProtoStatus::Built(v1::BuiltIndex::default()))),
                "reports[0].built",
            ),
            (
                "too many reports",
                reports_from_proto(vec![v1::WorkReport::default(); REPORTS_PER_MESSAGE_MAX + 1]),
                "reports",
            ),
            ("no kind", with_work(|work| work.kind = 0), "kind"),
            ("unknown kind", with_work(|work| work.kind = 9), "kind"),
            (
                "an id that the kind does not use",
                with_work(|work| work.segment_id = 9),
                "kind",
            ),
        ];
        for (case, got, field) in cases {
            assert_eq!(
                got.map_err(|malformed| malformed.field),
                Err(field.to_owned()),
                "{case}"
            );
        }
        assert!(with_report(|_| ()).is_ok());
    }
}
