//! Test helpers: a state machine that applies commands, and constructors for collection commands.

use quorate_coordinator::{CreateCollection, DataType, DropCollection, Field, Schema};
use quorate_types::Index;

use crate::clients::RequestId;
use crate::command::Command;
use crate::machine::{ApplyResult, Machine};
use crate::reply::{Outcome, Reply};

/// A state with more rows is not audited after every command, because that would be slow.
const AUDITED_ROWS_MAX: u64 = 1_000;

/// A state machine that numbers the entries itself. `apply` also uses the index as the timestamp.
pub(crate) struct TestMachine {
    pub(crate) machine: Machine,
    next: u64,
}

impl TestMachine {
    pub(crate) fn new() -> Self {
        Self {
            machine: Machine::genesis(),
            next: 0,
        }
    }

    pub(crate) fn apply_at(
        &mut self,
        stamp_ms: u64,
        request: Option<RequestId>,
        command: &Command,
    ) -> ApplyResult {
        let entry = command.encode(stamp_ms, request);
        let applied = self
            .machine
            .apply(Index(self.next), &entry)
            .expect("an entry that can be read");
        self.next += 1;
        let image = self.machine.image();
        if image.counts().rows < AUDITED_ROWS_MAX {
            image.audit().expect("a consistent state");
        }
        applied
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Outcome {
        self.apply_at(self.next, None, command).outcome
    }
}

pub(crate) fn format_outcome(outcome: Outcome) -> String {
    match outcome {
        Ok(Reply::Coordinator(reply)) => format!("{reply:?}"),
        Ok(reply) => format!("{reply:?}"),
        Err(rejection) => rejection.to_string(),
    }
}

pub(crate) fn create(name: &str) -> Command {
    create_with(name, |_| ())
}

pub(crate) fn create_with(name: &str, change: impl Fn(&mut CreateCollection)) -> Command {
    let mut command = CreateCollection::new(name, schema());
    change(&mut command);
    Command::from(command)
}

pub(crate) fn drop_collection(name: &str) -> Command {
    Command::from(DropCollection {
        name: name.into(),
        ..DropCollection::default()
    })
}

pub(crate) fn schema() -> Schema {
    let mut id = Field::new("id", DataType::Int64);
    id.primary_key = true;
    let mut vector = Field::new("vector", DataType::FloatVector);
    vector.dimension = 8;
    Schema {
        fields: vec![id, vector],
        dynamic_fields: false,
    }
}
