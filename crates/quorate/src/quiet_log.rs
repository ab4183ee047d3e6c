//! Keeps openraft out of the program's log. It warns dozens of times a second while a replica is down, which
//! Quorate logs once.

use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// The current subscriber without openraft's events, or `None` if it takes none of them anyway.
pub(crate) fn without_raft() -> Option<Dispatch> {
    let current = tracing::dispatcher::get_default(Dispatch::clone);
    tracing::enabled!(target: "openraft", Level::ERROR).then(|| Dispatch::new(WithoutRaft(current)))
}

struct WithoutRaft(Dispatch);

fn is_raft(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("openraft")
}

impl Subscriber for WithoutRaft {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_raft(metadata) {
            Interest::never()
        } else {
            self.0.register_callsite(metadata)
        }
    }

    /// tracing takes the highest hint of all subscribers, and the wrapped one has given its own.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        !is_raft(metadata) && self.0.enabled(metadata)
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.0.new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.0.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.0.record_follows_from(span, follows);
    }

    fn event(&self, event: &Event<'_>) {
        self.0.event(event);
    }

    fn enter(&self, span: &Id) {
        self.0.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.0.exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.0.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.0.try_close(span)
    }

    fn current_span(&self) -> tracing_core::span::Current {
        self.0.current_span()
    }
}
