//! Test helpers: constructors for commands, and a state that applies them.

use quorate_state::feature::{self, FEATURE_LEVEL_FIRST};
use quorate_types::LogTime;

use crate::command::{
    CoordinatorCommand as Command, CreateAlias, CreateCollection, CreateDatabase, CreatePartition,
    DropCollection, OpenSession,
};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::reply::CoordinatorReply as Reply;
use crate::session::{Worker, WorkerKind};
use crate::state::CoordinatorState;
use crate::txn::Txn;
use crate::vector::catalog::schema::{DataType, Field, Schema};

/// A state is checked for consistency after every command, if it has fewer rows than this.
const AUDITED_ROWS_MAX: usize = 1_000;

pub(crate) type Outcome = Result<Reply, Rejection>;

/// A coordinator state that applies commands. The next log index is also the default log time in ms.
#[derive(Clone)]
pub(crate) struct TestState {
    state: CoordinatorState,
    next_index: u64,
}

impl TestState {
    pub(crate) fn new() -> Self {
        Self {
            state: CoordinatorState::genesis(),
            next_index: 0,
        }
    }

    pub(crate) fn at_feature_level(level: u32) -> Self {
        let mut state = Self::new();
        state.raise_feature_level(level);
        state
    }

    pub(crate) fn raise_feature_level(&mut self, level: u32) {
        self.advance(self.next_index);
        self.state.raise_feature_level(level);
    }

    /// A copy of the state, for reading.
    pub(crate) fn image(&self) -> CoordinatorState {
        self.state.clone()
    }

    /// Changes rows directly, to simulate a command that the test does not cover.
    pub(crate) fn change<T>(&mut self, change: impl FnOnce(&mut Txn<'_>) -> T) -> T {
        self.state.change(change).0
    }

    pub(crate) fn apply_at(&mut self, log_time_ms: u64, command: &Command) -> Outcome {
        assert!(command.feature_level() <= self.state.feature_level());
        self.advance(log_time_ms);
        let outcome = self.state.apply(command).map(|(reply, _)| reply);
        if self.state.metadata.rows.row_count() < AUDITED_ROWS_MAX {
            self.audit();
        }
        outcome
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Outcome {
        self.apply_at(self.next_index, command)
    }

    pub(crate) fn audit(&self) {
        assert_eq!(
            crate::audit::audit_rows(&self.state.metadata),
            Ok(self.state.object_counts)
        );
    }

    fn advance(&mut self, log_time_ms: u64) {
        self.next_index += 1;
        self.state.metadata.log_time = self.state.log_time().max(LogTime(log_time_ms));
    }
}

/// A test case: its name, the setup commands, the command under test, and the expected outcome as text.
pub(crate) type Case<'a> = (&'a str, Vec<Command>, Command, &'a str);

pub(crate) fn check_cases(cases: Vec<Case<'_>>) {
    check_cases_at(FEATURE_LEVEL_FIRST, cases);
}

/// Like [`check_cases`], at a feature level (cluster version) that supports assigning work.
pub(crate) fn check_cases_with_assignments(cases: Vec<Case<'_>>) {
    check_cases_at(feature::WORK, cases);
}

/// Runs each case on a new state at a feature level. The expected text is a rejection's message or a reply's
/// debug output.
fn check_cases_at(level: u32, cases: Vec<Case<'_>>) {
    for (name, before, command, want) in cases {
        let mut state = if level > FEATURE_LEVEL_FIRST {
            TestState::at_feature_level(level)
        } else {
            TestState::new()
        };
        for command in &before {
            state
                .apply(command)
                .unwrap_or_else(|rejection| panic!("{name}: {rejection}"));
        }
        assert_eq!(format_outcome(state.apply(&command)), want, "{name}");
    }
}

pub(crate) fn format_outcome(outcome: Outcome) -> String {
    match outcome {
        Ok(reply) => format!("{reply:?}"),
        Err(rejection) => rejection.to_string(),
    }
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

pub(crate) fn partition_key_schema() -> Schema {
    let mut schema = schema();
    let mut tenant = Field::new("tenant", DataType::VarChar);
    (tenant.partition_key, tenant.max_length) = (true, 64);
    schema.fields.push(tenant);
    schema
}

pub(crate) fn create_database(name: &str) -> Command {
    Command::CreateDatabase(CreateDatabase {
        name: name.into(),
        ..CreateDatabase::default()
    })
}

pub(crate) fn create(name: &str) -> Command {
    create_with(name, |_| ())
}

pub(crate) fn create_with(name: &str, change: impl Fn(&mut CreateCollection)) -> Command {
    let mut command = CreateCollection::new(name, schema());
    change(&mut command);
    Command::CreateCollection(command)
}

pub(crate) fn drop_collection(name: &str) -> Command {
    Command::DropCollection(DropCollection {
        name: name.into(),
        ..DropCollection::default()
    })
}

pub(crate) fn create_partition(collection: &str, name: &str) -> Command {
    Command::CreatePartition(CreatePartition {
        collection: collection.into(),
        name: name.into(),
        ..CreatePartition::default()
    })
}

pub(crate) fn create_alias(alias: &str, collection: &str) -> Command {
    Command::CreateAlias(CreateAlias {
        alias: alias.into(),
        collection: collection.into(),
        ..CreateAlias::default()
    })
}

pub(crate) fn worker(name: &str) -> Worker {
    Worker {
        kind: WorkerKind::QueryNode,
        name: name.into(),
        address: "10.0.0.1:19530".into(),
        zone: String::new(),
        resource_group: String::new(),
        capacity: [("slots".to_owned(), 8)].into(),
    }
}

pub(crate) fn open_session(name: &str) -> Command {
    Command::OpenSession(OpenSession {
        worker: worker(name),
        ttl_ms: 10_000,
    })
}
