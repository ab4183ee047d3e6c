//! The position of a watch: a pure state machine that turns the replicas' messages into items.
//!
//! Each change is delivered once and in revision order, whichever replicas the messages come from. A message
//! that would break the order is discarded, and the watch resumes elsewhere.

use quorate_api::v1;

use super::item::{OnCompaction, WatchItem};

/// Records how far a watch has got in the initial state (a listing of all resources) or the later changes.
#[derive(Debug)]
pub(super) struct Cursor {
    kinds: Vec<i32>,
    on_compaction: OnCompaction,
    phase: Phase,
    /// `Synced` has been delivered. It is delivered once, not again for each resumed stream.
    synced: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    InitialState {
        /// The caller has already received part of the initial state.
        delivered: bool,
    },
    /// Changes are being delivered from revision `next`, which is 0 until the current revision is known.
    Changes {
        next: u64,
    },
    Ended,
}

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Items(Vec<WatchItem>),
    /// The replica cannot continue or sent an invalid message, so the watch must resume on another.
    ResumeElsewhere(String),
}

impl Cursor {
    pub(super) fn new(request: v1::WatchRequest, on_compaction: OnCompaction) -> Self {
        let phase = if request.with_state {
            Phase::InitialState { delivered: false }
        } else {
            Phase::Changes {
                next: request.from_revision,
            }
        };
        Self {
            kinds: request.kinds,
            on_compaction,
            phase,
            synced: false,
        }
    }

    /// The request that resumes the watch on any replica; `None` if the watch has ended.
    pub(super) fn request(&self) -> Option<v1::WatchRequest> {
        let (with_state, from_revision) = match self.phase {
            Phase::InitialState { .. } => (true, 0),
            Phase::Changes { next } => (false, next),
            Phase::Ended => return None,
        };
        Some(v1::WatchRequest {
            from_revision,
            kinds: self.kinds.clone(),
            with_state,
            ..Default::default()
        })
    }

    /// The next revision to deliver, or 0 unless changes are being delivered.
    pub(super) fn next_revision(&self) -> u64 {
        match self.phase {
            Phase::InitialState { .. } | Phase::Ended => 0,
            Phase::Changes { next } => next,
        }
    }

    /// Handles a broken stream. Returns `Reset` if the initial state was partly delivered and must restart.
    pub(super) fn on_stream_broken(&mut self) -> Option<WatchItem> {
        match &mut self.phase {
            Phase::InitialState { delivered } if *delivered => {
                *delivered = false;
                Some(WatchItem::Reset)
            }
            Phase::InitialState { .. } | Phase::Changes { .. } | Phase::Ended => None,
        }
    }

    pub(super) fn apply(&mut self, message: v1::WatchResponse) -> Step {
        if let Some(cancelled) = message.cancelled {
            return self.on_cancelled(&cancelled);
        }
        let first_synced = message.synced && !self.synced;
        self.synced |= first_synced && !matches!(self.phase, Phase::Ended);
        match &mut self.phase {
            Phase::InitialState { delivered } => {
                *delivered |= !message.events.is_empty();
                let events = events(message.revision, message.events);
                if message.synced {
                    self.phase = Phase::Changes {
                        next: message.revision.saturating_add(1),
                    };
                }
                Step::Items(with_synced(events, first_synced, message.revision))
            }
            Phase::Changes { next } => {
                if let Some(why) = order_violation(&message) {
                    return Step::ResumeElsewhere(why);
                }
                let mut unseen = message.events;
                unseen.retain(|event| event.revision >= *next);
                *next = (*next).max(message.revision.saturating_add(1));
                Step::Items(with_synced(
                    events(message.revision, unseen),
                    first_synced,
                    message.revision,
                ))
            }
            Phase::Ended => Step::Items(vec![]),
        }
    }

    fn on_cancelled(&mut self, cancelled: &v1::WatchCancelled) -> Step {
        let floor = cancelled.compacted_below; // The oldest available revision; 0 for other causes.
        if floor == 0 {
            return Step::ResumeElsewhere(cancelled.why.clone());
        }
        match self.on_compaction {
            OnCompaction::End => {
                self.phase = Phase::Ended;
                Step::Items(vec![WatchItem::Compacted { floor }])
            }
            OnCompaction::Restart => {
                self.phase = Phase::InitialState { delivered: false };
                self.synced = false;
                Step::Items(vec![WatchItem::Reset])
            }
        }
    }
}

fn events(revision: u64, events: Vec<v1::Event>) -> Option<WatchItem> {
    (!events.is_empty()).then_some(WatchItem::Events { revision, events })
}

fn with_synced(events: Option<WatchItem>, synced: bool, revision: u64) -> Vec<WatchItem> {
    let synced = synced.then_some(WatchItem::Synced { revision });
    events.into_iter().chain(synced).collect()
}

/// Describes how a message's events break the revision order, if it does.
fn order_violation(message: &v1::WatchResponse) -> Option<String> {
    let revisions = || message.events.iter().map(|event| event.revision);
    if !revisions().is_sorted() {
        return Some("the replica sent events out of revision order".to_owned());
    }
    let last = revisions().next_back()?;
    (last > message.revision).then(|| {
        format!(
            "the replica's response covers revisions up to {} but contains an event at revision {last}",
            message.revision
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(revision: u64, events: &[u64], synced: bool) -> v1::WatchResponse {
        let event = |revision: &u64| v1::Event {
            revision: *revision,
            ..Default::default()
        };
        v1::WatchResponse {
            revision,
            events: events.iter().map(event).collect(),
            synced,
            ..Default::default()
        }
    }

    fn cancelled(compacted_below: u64) -> v1::WatchResponse {
        v1::WatchResponse {
            cancelled: Some(v1::WatchCancelled {
                compacted_below,
                why: "because".to_owned(),
            }),
            ..Default::default()
        }
    }

    /// Formats a step: event revisions, "s" (synced), "r" (reset), "c" (compacted) or "!" (resume elsewhere).
    fn describe_step(step: Step) -> String {
        let item = |item: &WatchItem| match item {
            WatchItem::Events { events, .. } => {
                let revisions: Vec<String> = events.iter().map(|e| e.revision.to_string()).collect();
                revisions.join(",")
            }
            WatchItem::Synced { revision } => format!("s{revision}"),
            WatchItem::Reset => "r".to_owned(),
            WatchItem::Compacted { floor } => format!("c{floor}"),
        };
        match step {
            Step::Items(items) => items.iter().map(item).collect::<Vec<_>>().join(" "),
            Step::ResumeElsewhere(_) => "!".to_owned(),
        }
    }

    fn describe_request(request: Option<v1::WatchRequest>) -> String {
        request.map_or("ended".to_owned(), |request| {
            if request.with_state {
                "state".to_owned()
            } else {
                format!("from {}", request.from_revision)
            }
        })
    }

    fn from_revision(from_revision: u64) -> v1::WatchRequest {
        v1::WatchRequest {
            from_revision,
            ..Default::default()
        }
    }

    fn with_state() -> v1::WatchRequest {
        v1::WatchRequest {
            with_state: true,
            ..Default::default()
        }
    }

    #[test]
    fn changes_are_delivered_once_and_in_order() {
        use OnCompaction::{End, Restart};
        // The label, request, option and messages; then the expected steps and the request that resumes.
        type Case = (
            &'static str,
            v1::WatchRequest,
            OnCompaction,
            Vec<v1::WatchResponse>,
            &'static [&'static str],
            &'static str,
        );
        let cases: Vec<Case> = vec![
            (
                "a watch starts at a given revision",
                from_revision(5),
                End,
                vec![message(6, &[5, 6, 6], false)],
                &["5,6,6"],
                "from 7",
            ),
            (
                "a watch starts at the current revision",
                from_revision(0),
                End,
                vec![message(41, &[], true)],
                &["s41"],
                "from 42",
            ),
            (
                "the current revision is not known yet",
                from_revision(0),
                End,
                vec![],
                &[],
                "from 0",
            ),
            (
                "events that another replica already delivered are skipped",
                from_revision(5),
                End,
                vec![
                    message(6, &[5, 6], false),
                    message(7, &[5, 6, 7], false),
                    message(7, &[7], false),
                ],
                &["5,6", "7", ""],
                "from 8",
            ),
            (
                "progress without events",
                from_revision(5),
                End,
                vec![message(9, &[], false)],
                &[""],
                "from 10",
            ),
            (
                "a replica that is behind does not rewind the watch",
                from_revision(5),
                End,
                vec![message(9, &[9], false), message(6, &[6], false)],
                &["9", ""],
                "from 10",
            ),
            (
                "events out of order",
                from_revision(5),
                End,
                vec![message(7, &[7, 6], false)],
                &["!"],
                "from 5",
            ),
            (
                "an event after the message's revision",
                from_revision(5),
                End,
                vec![message(7, &[8], false)],
                &["!"],
                "from 5",
            ),
            (
                "the initial state is followed by changes",
                with_state(),
                End,
                vec![
                    message(9, &[3, 1], false),
                    message(9, &[2], true),
                    message(10, &[10], false),
                ],
                &["3,1", "2 s9", "10"],
                "from 11",
            ),
            (
                "the history was compacted",
                from_revision(5),
                End,
                vec![cancelled(8), message(9, &[9], false)],
                &["c8", ""],
                "ended",
            ),
            (
                "the history was compacted, and the watch restarts with the state",
                from_revision(5),
                Restart,
                vec![cancelled(8), message(9, &[2], true), message(9, &[9], false)],
                &["r", "2 s9", ""],
                "from 10",
            ),
            (
                "cancelled for another reason",
                from_revision(5),
                Restart,
                vec![cancelled(0)],
                &["!"],
                "from 5",
            ),
            (
                "the maximum revision does not overflow",
                from_revision(5),
                End,
                vec![message(u64::MAX, &[], false)],
                &[""],
                "from 18446744073709551615",
            ),
        ];
        for (name, request, on_compaction, messages, want, resume) in cases {
            let mut cursor = Cursor::new(request, on_compaction);
            let got: Vec<String> = messages
                .into_iter()
                .map(|m| describe_step(cursor.apply(m)))
                .collect();
            assert_eq!(got, want, "{name}");
            assert_eq!(describe_request(cursor.request()), resume, "{name}");
        }
    }

    #[test]
    fn an_interrupted_state_restarts_with_a_reset() {
        let mut cursor = Cursor::new(with_state(), OnCompaction::End);
        assert_eq!(cursor.on_stream_broken(), None, "nothing was delivered");
        cursor.apply(message(9, &[1], false));
        assert_eq!(cursor.on_stream_broken(), Some(WatchItem::Reset));
        assert_eq!(cursor.on_stream_broken(), None, "only one reset is delivered");
        assert_eq!(describe_request(cursor.request()), "state");
        cursor.apply(message(9, &[1], true));
        assert_eq!(
            (cursor.on_stream_broken(), describe_request(cursor.request())),
            (None, "from 10".to_owned())
        );
    }
}
