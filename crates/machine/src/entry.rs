//! Encodes and decodes log entries. An entry that this build does not understand is an [`ApplyError`]. Each
//! entry records the feature level (like etcd's cluster version) that it needs.

use bytes::Bytes;
use quorate_format::{envelope, v1};
use quorate_kv::KvCaller;
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_state::stored::Stored;
use quorate_types::Index;

use crate::clients::RequestId;
use crate::command::Command;
use crate::error::{ApplyError, check_feature_level};

pub(crate) struct Entry {
    pub(crate) stamp_ms: u64,
    pub(crate) feature_level: u32,
    pub(crate) request: Option<RequestId>,
    pub(crate) command: Command,
}

impl Command {
    /// Encodes a log entry: the command, the proposer's clock and an optional request id. The proposer must
    /// check that the entry is not too large for the log.
    pub fn encode(&self, stamp_ms: u64, request: Option<RequestId>) -> Bytes {
        let (required_leases, command) = match self {
            Self::RequireLeases(leases, command) => (leases.clone(), &**command),
            command => (Vec::new(), command),
        };
        envelope::encode(&v1::Entry {
            stamp_ms,
            feature_level: self.feature_level(),
            required_leases,
            by: match command {
                Command::AsUser(caller, _) => caller.to_stored(),
                _ => None,
            },
            request: request.to_stored(),
            command: self.to_stored(),
        })
    }

    /// Decodes what [`Self::encode`] wrote, except for the timestamp. Returns `None` if the bytes are invalid
    /// or this build cannot apply them. In the log, such an entry would stop the replica.
    pub fn decode(entry: &[u8]) -> Option<(Self, Option<RequestId>)> {
        let entry = decode(Index(0), entry, FEATURE_LEVEL_MAX).ok()?;
        let raises_too_far =
            matches!(entry.command, Self::RaiseFeatureLevel { level } if level > FEATURE_LEVEL_MAX);
        (!raises_too_far).then_some((entry.command, entry.request))
    }
}

/// Decodes an entry. Its feature level is checked first, because a newer command may not decode at all.
pub(crate) fn decode(index: Index, bytes: &[u8], supported_level: u32) -> Result<Entry, ApplyError> {
    let entry: v1::Entry =
        envelope::decode(bytes).map_err(|source| ApplyError::Unreadable { index, source })?;
    check_feature_level(index, entry.feature_level, supported_level)?;
    let unknown = |what| ApplyError::Unknown { index, what };
    let request = Stored::from_stored(entry.request).map_err(unknown)?;
    let command = entry.command.ok_or(unknown("a command"))?;
    let mut command = Command::from_stored(command).map_err(unknown)?;
    if let Some(caller) = entry.by {
        command = Command::AsUser(KvCaller::from_stored(caller).map_err(unknown)?, Box::new(command));
    }
    if !entry.required_leases.is_empty() {
        command = Command::RequireLeases(entry.required_leases, Box::new(command));
    }
    Ok(Entry {
        stamp_ms: entry.stamp_ms,
        feature_level: entry.feature_level,
        request,
        command,
    })
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::AllocId;
    use quorate_format::v1::entry::Command as StoredCommand;
    use quorate_types::ClientId;

    use super::*;

    fn decode(bytes: &[u8]) -> Result<Entry, String> {
        super::decode(Index(3), bytes, 1).map_err(|error| error.to_string())
    }

    fn encoded(change: impl Fn(&mut v1::Entry)) -> Bytes {
        let mut entry = v1::Entry {
            stamp_ms: 5,
            feature_level: 1,
            request: None,
            by: None,
            required_leases: Vec::new(),
            command: Some(StoredCommand::AllocId(v1::AllocId { count: 1 })),
        };
        change(&mut entry);
        envelope::encode(&entry)
    }

    #[test]
    fn encoded_entry_decodes() {
        let command = Command::from(AllocId { count: 7 });
        let request = RequestId {
            client: ClientId(9),
            sequence: 2,
            floor: 1,
        };
        let entry = decode(&command.encode(1234, Some(request))).expect("just encoded");
        assert_eq!((entry.stamp_ms, entry.feature_level), (1234, 1));
        assert_eq!((entry.request, entry.command), (Some(request), command));
    }

    #[test]
    fn forwarded_entry_is_decoded_or_rejected() {
        let command = Command::from(AllocId { count: 7 });
        let entry = command.encode(1234, None);
        assert_eq!(Command::decode(&entry), Some((command, None)));
        let too_new = Command::RaiseFeatureLevel { level: 99 }.encode(0, None);
        for bytes in [&b""[..], &b"\x09"[..], &entry[..entry.len() - 1], &too_new[..]] {
            assert_eq!(Command::decode(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn undecodable_entries_are_apply_errors() {
        let unknown_worker = v1::OpenSession {
            worker: Some(v1::Worker {
                kind: 99,
                ..v1::Worker::default()
            }),
            ttl_ms: 1,
        };
        let bad_create = v1::CreateCollection {
            schema: Some(v1::Schema::default()),
            ..v1::CreateCollection::default()
        };
        let cases: Vec<(Bytes, &str)> = vec![
            (Bytes::new(), "entry 3 cannot be read"),
            (Bytes::from_static(&[9]), "entry 3 cannot be read"),
            (Bytes::from_static(&[1, 0xff, 0xff]), "entry 3 cannot be read"),
            (
                encoded(|entry| entry.command = None),
                "entry 3 has a command that this build does not know; a newer release may have written it",
            ),
            (
                encoded(|entry| (entry.command, entry.feature_level) = (None, 2)),
                "entry 3 needs feature level 2, but this build supports up to 1; install the release that the other replicas run",
            ),
            (
                encoded(|entry| entry.request = Some(v1::RequestId::default())),
                "entry 3 has a client id that this build does not know; a newer release may have written it",
            ),
            (
                encoded(|entry| entry.command = Some(StoredCommand::OpenSession(unknown_worker.clone()))),
                "entry 3 has a value of WorkerKind that this build does not know; a newer release may have written it",
            ),
            (
                encoded(|entry| entry.command = Some(StoredCommand::CreateCollection(bad_create.clone()))),
                "entry 3 has a value of ConsistencyLevel that this build does not know; a newer release may have written it",
            ),
        ];
        for (bytes, want) in cases {
            assert_eq!(decode(&bytes).err().as_deref(), Some(want));
        }
    }
}
