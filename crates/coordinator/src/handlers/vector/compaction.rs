//! Completes a segment compaction, by replacing its inputs with its outputs.
//!
//! The swap is one transaction, so every reader sees each row in exactly one segment. It is rejected if an
//! input has changed since it was read, because the outputs would lack that change. A repeated report gets
//! the same result as the first report. Quorate neither plans nor runs compactions.

use std::collections::BTreeSet;

use quorate_state::{ValueRule, check_count};
use quorate_types::limits::SEGMENTS_PER_COMMAND_MAX;

use super::segment_event;
use crate::object_id::SegmentId;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::segment_state::SegmentState;
use crate::txn::Txn;
use crate::vector::catalog::collection::check_exists;
use crate::vector::catalog::partition;
use crate::vector::data::command::{CompactedSegment, CompleteCompaction, DataReply};
use crate::vector::data::event::SegmentEvent;
use crate::vector::data::segment::{self, Segment};
use crate::vector::data::{self, binlog};

pub(crate) fn complete(txn: &mut Txn<'_>, command: &CompleteCompaction) -> Result<DataReply, Rejection> {
    check(command)?;
    check_exists(txn, command.collection)?;
    if is_already_applied(txn, command) {
        return Ok(DataReply::Compacted);
    }
    let inputs = checked_inputs(txn, command)?;
    let outputs = command
        .outputs
        .iter()
        .map(|output| build_output(txn, command, &inputs, output))
        .collect::<Result<Vec<_>, _>>()?;
    let rows = |segments: &[Segment]| {
        segments
            .iter()
            .map(|segment| u128::from(segment.rows))
            .sum::<u128>()
    };
    if rows(&outputs) > rows(&inputs) {
        return Err(Rejection::invalid("outputs", ValueRule::CompactionAddsRows));
    }

    for input in &inputs {
        let mut dropped = input.clone();
        dropped.set_state(SegmentState::Dropped, txn.log_time);
        data::segment_tables::put(txn, &dropped);
    }
    for output in &outputs {
        data::segment_tables::put(txn, output);
    }
    let (inputs, outputs) = (&inputs, &outputs);
    segment_event::publish(txn, SegmentEvent::Compacted { inputs, outputs });
    Ok(DataReply::Compacted)
}

fn check(command: &CompleteCompaction) -> Result<(), Rejection> {
    check_count("inputs", command.inputs.len(), SEGMENTS_PER_COMMAND_MAX)?;
    check_count("outputs", command.outputs.len(), SEGMENTS_PER_COMMAND_MAX)?;
    if command.inputs.is_empty() {
        return Err(Rejection::invalid("inputs", ValueRule::Empty));
    }
    let inputs = command.inputs.iter().map(|(id, _)| *id);
    let all: BTreeSet<_> = inputs
        .chain(command.outputs.iter().map(|output| output.id))
        .collect();
    if all.len() < command.inputs.len() + command.outputs.len() {
        return Err(Rejection::invalid("outputs", ValueRule::Duplicate));
    }
    for output in &command.outputs {
        binlog::check("outputs.binlogs", &output.binlogs)?;
    }
    Ok(())
}

fn input_ids(command: &CompleteCompaction) -> Vec<SegmentId> {
    command.inputs.iter().map(|(id, _)| *id).collect()
}

/// Whether this compaction has already been applied. A compaction without outputs leaves no trace, so its
/// retry is rejected because the inputs have changed.
fn is_already_applied(txn: &Txn<'_>, command: &CompleteCompaction) -> bool {
    let from = input_ids(command);
    let exists = |output: &CompactedSegment| {
        let known = segment::get(txn, command.collection, output.id);
        known.is_some_and(|known| known.compacted_from == from)
    };
    !command.outputs.is_empty() && command.outputs.iter().all(exists)
}

/// Returns the inputs, if they are unchanged since they were read and are all in one partition and shard.
fn checked_inputs(txn: &Txn<'_>, command: &CompleteCompaction) -> Result<Vec<Segment>, Rejection> {
    let mut inputs: Vec<Segment> = Vec::with_capacity(command.inputs.len());
    for &(id, version) in &command.inputs {
        let input = segment::find(txn, command.collection, id)?;
        let partition_exists = partition::exists(txn, command.collection, input.partition);
        if !partition_exists || input.state != SegmentState::Flushed || input.version != version {
            return Err(Rejection::SegmentChanged { segment: id });
        }
        let location = |segment: &Segment| (segment.partition, segment.shard);
        if inputs
            .first()
            .is_some_and(|first| location(first) != location(&input))
        {
            return Err(Rejection::invalid("inputs", ValueRule::MixedPartitionOrShard));
        }
        inputs.push(input);
    }
    Ok(inputs)
}

fn build_output(
    txn: &Txn<'_>,
    command: &CompleteCompaction,
    inputs: &[Segment],
    output: &CompactedSegment,
) -> Result<Segment, Rejection> {
    let (collection, id) = (command.collection, output.id);
    if id.0 == 0 || id.0 > txn.counters.last_id {
        return Err(Rejection::invalid("outputs.id", ValueRule::IdNotAllocated));
    }
    if segment::get(txn, collection, id).is_some() {
        return Err(Rejection::SegmentExists { segment: id });
    }
    let first = &inputs[0];
    let mut segment = Segment::new(collection, first.partition, first.shard, id, txn.log_time);
    segment.add_binlogs(&output.binlogs);
    segment.state = SegmentState::Flushed;
    segment.compacted_from = input_ids(command);
    // Use the inputs' lowest checkpoint, because an input may lack the deletes made after its checkpoint.
    segment.checkpoint = inputs.iter().map(|input| input.checkpoint).min().unwrap_or(0);
    Ok(segment)
}
