//! Routes each command to the etcd store, the coordinator or the table of registered clients.

use std::sync::Arc;

use quorate_kv::{KvCaller, KvRejection, KvReply};
use quorate_state::ChangeSet;
use quorate_state::fencing::restored_revision;

use crate::command::Command;
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::State;

/// Executes a command. Returns its reply and its changes to the metadata. A rejection changes nothing.
pub(crate) fn execute(
    state: &mut State,
    caller: Option<&KvCaller>,
    command: &Command,
) -> Result<(Reply, Option<Arc<ChangeSet>>), Rejection> {
    let metadata = &mut state.coordinator.metadata;
    Ok(match command {
        Command::Kv(command) => {
            let (reply, change_set) = state.kv.apply(metadata, caller, command)?;
            (reply.into(), change_set)
        }
        Command::Coordinator(command) => {
            let (reply, change_set) = state.coordinator.apply(command)?;
            (reply.into(), change_set)
        }
        Command::RegisterClient { client } => (state.clients.register(*client, metadata.log_time)?, None),
        Command::EvictClients { clients } => (state.clients.evict(clients)?, None),
        &Command::RaiseFeatureLevel { level } => {
            // Raising to the current level succeeds, because two leaders may propose the same level.
            let has = metadata.counters.feature_level;
            if level < has {
                return Err(Rejection::FeatureLevel { needs: level, has });
            }
            (
                Reply::FeatureLevelRaised { level },
                state.coordinator.raise_feature_level(level),
            )
        }
        &Command::MarkRestored {
            unix_ms,
            keep_history,
        } => {
            let changes = state.coordinator.mark_restored();
            if !keep_history {
                let meta = restored_revision(state.metadata().rows.revision(), unix_ms);
                let keys = restored_revision(state.kv.revision(), unix_ms);
                state.jump_to_revisions(keys, meta);
            }
            // No client waits for this reply.
            let revision = state.kv.revision().0;
            (
                KvReply::Compacted { revision }.into(),
                changes.filter(|_| keep_history),
            )
        }
        Command::CheckedTxn(txn) => txn.execute(state, caller)?,
        Command::AsUser(caller, command) => execute(state, Some(caller), command)?,
        Command::RequireLeases(leases, command) => {
            let table = state.kv.lease_table();
            if let Some(&lease) = leases.iter().find(|lease| table.get(**lease).is_none()) {
                return Err(KvRejection::LeaseNotFound { lease }.into());
            }
            execute(state, caller, command)?
        }
    })
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{
        CoordinatorCommand, DataCommand, DropIndex, IndexCommand, QueryCommand, RoleHeartbeat,
    };
    use quorate_types::Index;

    use super::*;
    use crate::error::check_feature_level;
    use crate::fixture::TestMachine;
    use crate::state::State;

    #[test]
    fn the_feature_level_only_rises() {
        let cases: &[(u32, u32, bool)] = &[
            (1, 1, true),
            (1, 2, true),
            (2, 1, false),
            (3, 9, true),
            (1, 0, false),
        ];
        for &(has, level, want) in cases {
            let mut state = State::default();
            state.coordinator.metadata.counters.feature_level = has;
            let raised = execute(&mut state, None, &Command::RaiseFeatureLevel { level });
            assert_eq!(raised.is_ok(), want, "{has} to {level}");
            assert_eq!(state.coordinator.feature_level(), if want { level } else { has });
        }
    }

    #[test]
    fn coordinator_commands_need_their_feature_level() {
        for (level, command) in [
            (5, CoordinatorCommand::ReserveTimestamps { until_ms: 5 }),
            (5, CoordinatorCommand::Data(DataCommand::FlushAll)),
            (
                5,
                CoordinatorCommand::Query(QueryCommand::PauseBalance { paused: true }),
            ),
            (
                5,
                CoordinatorCommand::Index(IndexCommand::Drop(DropIndex::default())),
            ),
            (10, CoordinatorCommand::RoleHeartbeat(RoleHeartbeat::default())),
        ] {
            let rejection = TestMachine::new()
                .apply(&command.into())
                .expect_err("level too low");
            let want = format!("this request needs feature level {level}, but the cluster is at 1");
            assert_eq!(rejection.to_string(), want);
        }
    }

    #[test]
    fn revisions_are_raised_at_any_level_and_survive_a_snapshot() {
        let mark = |keep_history| Command::MarkRestored {
            unix_ms: 1_800_000_000_000,
            keep_history,
        };
        for (level, has_keys) in [(1, false), (14, true), (15, true)] {
            let mut node = TestMachine::new();
            assert!(node.apply(&Command::RaiseFeatureLevel { level }).is_ok());
            let before = node.machine.image();
            assert!(node.apply(&mark(true)).is_ok());
            assert_eq!(node.machine.image().content_digest(), before.content_digest());
            assert!(node.apply(&mark(false)).is_ok());
            let records = node.machine.image().snapshot_records();
            let restored = crate::Machine::restore(records.map(Ok::<_, std::convert::Infallible>));
            for image in [node.machine.image(), restored.expect("a valid snapshot").image()] {
                assert_eq!(image.revision().0, 22_216_320_000_000);
                assert_eq!(image.feature_level(), level);
                assert!(image.history(before.revision().next()).is_err());
                assert_eq!(image.kv_revision() == image.revision(), has_keys);
                assert_eq!(image.kv_history(before.kv_revision().next()).is_err(), has_keys);
            }
        }
    }

    #[test]
    fn an_entry_of_an_unknown_level_stops_the_replica() {
        assert!(check_feature_level(Index(7), 1, 1).is_ok());
        let error = check_feature_level(Index(7), 2, 1).expect_err("unsupported level");
        assert_eq!(
            error.to_string(),
            "entry 7 needs feature level 2, but this build supports up to 1; install the release that the other replicas run"
        );
    }
}
