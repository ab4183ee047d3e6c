//! Converts lease requests and responses.

use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseStatus,
    LeaseTimeToLiveResponse, ResponseHeader,
};
use quorate_kv::{KvCommand, KvLeases};
use quorate_machine::Command;
use quorate_replica::KvLeaseTime;
use quorate_types::limits::KV_LEASE_TTL_S_MAX;

use super::to_i64;
use crate::limits::LEASE_TTL_S_MIN;
use crate::rejection::BadRequest;

/// Returns the lease id, the TTL in seconds and the command for a grant. The id is derived from `random` if
/// the client chose none. The TTL is capped at `ttl_max_s`.
pub(crate) fn grant(
    request: &LeaseGrantRequest,
    random: u64,
    ttl_max_s: Option<u64>,
) -> Result<(i64, u64, Command), BadRequest> {
    let lease = match request.id {
        // A generated id is positive, as in etcd.
        0 => quorate_replica::ordinary_lease_id(random),
        id => id,
    };
    // A TTL below the minimum, even a negative one, is raised to the minimum.
    let ttl_s = u64::try_from(request.ttl).unwrap_or(0).max(LEASE_TTL_S_MIN);
    if ttl_s > KV_LEASE_TTL_S_MAX {
        return Err(BadRequest::TtlTooLarge);
    }
    let ttl_s = ttl_max_s.map_or(ttl_s, |max| ttl_s.min(max));
    Ok((lease, ttl_s, Command::Kv(KvCommand::GrantLease { lease, ttl_s })))
}

pub(crate) fn granted(header: ResponseHeader, lease: i64, ttl_s: u64) -> LeaseGrantResponse {
    LeaseGrantResponse {
        header: Some(header),
        id: lease,
        ttl: to_i64(ttl_s),
        error: String::new(),
    }
}

/// The response to a keepalive. Its TTL is 0 if the lease does not exist.
pub(crate) fn keep_alive(
    header: ResponseHeader,
    lease: i64,
    time: Option<KvLeaseTime>,
) -> LeaseKeepAliveResponse {
    LeaseKeepAliveResponse {
        header: Some(header),
        id: lease,
        ttl: time.map_or(0, |time| to_i64(time.ttl_s)),
    }
}

/// The response to `LeaseTimeToLive`. Its TTL is -1 if the lease does not exist.
pub(crate) fn time_to_live(
    header: ResponseHeader,
    lease: i64,
    time: Option<KvLeaseTime>,
    keys: Vec<bytes::Bytes>,
) -> LeaseTimeToLiveResponse {
    LeaseTimeToLiveResponse {
        header: Some(header),
        id: lease,
        ttl: time.map_or(-1, |time| to_i64(time.left.as_secs())),
        granted_ttl: time.map_or(0, |time| to_i64(time.ttl_s)),
        keys,
    }
}

pub(crate) fn leases(header: ResponseHeader, leases: &KvLeases) -> LeaseLeasesResponse {
    let status = |lease: quorate_kv::KvLease| LeaseStatus {
        id: lease.grant.lease,
    };
    LeaseLeasesResponse {
        header: Some(header),
        leases: leases.iter().map(status).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_are_parsed_as_in_etcd() {
        let max = KV_LEASE_TTL_S_MAX.cast_signed();
        let cases = [
            ("an id chosen by the client", 7, 60, Ok((7, 60))),
            ("a generated id", 0, 60, Ok((9, 60))),
            ("a negative id", -7, 60, Ok((-7, 60))),
            ("a TTL of zero", 7, 0, Ok((7, 2))),
            ("a negative TTL", 7, i64::MIN, Ok((7, 2))),
            ("a TTL below the minimum", 7, 1, Ok((7, 2))),
            ("the maximum TTL", 7, max, Ok((7, KV_LEASE_TTL_S_MAX))),
            (
                "a TTL above the maximum",
                7,
                max + 1,
                Err(BadRequest::TtlTooLarge),
            ),
        ];
        for (name, id, ttl, want) in cases {
            let parsed = grant(&LeaseGrantRequest { id, ttl }, 9, None);
            let parsed = parsed.map(|(lease, ttl_s, _)| (lease, ttl_s));
            assert_eq!(parsed, want, "{name}");
        }
    }

    #[test]
    fn ttl_max_s_caps_the_granted_ttl() {
        let max = KV_LEASE_TTL_S_MAX.cast_signed();
        let cases = [
            ("above the cap", 60, Ok(10)),
            ("at the cap", 10, Ok(10)),
            ("below the cap", 3, Ok(3)),
            ("a TTL of zero", 0, Ok(2)),
            ("above etcd's maximum", max + 1, Err(BadRequest::TtlTooLarge)),
        ];
        for (name, ttl, want) in cases {
            let parsed = grant(&LeaseGrantRequest { id: 7, ttl }, 9, Some(10));
            assert_eq!(parsed.map(|(_, ttl_s, _)| ttl_s), want, "{name}");
        }
    }

    #[test]
    fn generated_ids_are_positive() {
        let cases = [(0, 1), (1 << 63, 1), (u64::MAX, i64::MAX), (5 | 1 << 63, 5)];
        for (random, want) in cases {
            let parsed = grant(&LeaseGrantRequest { id: 0, ttl: 5 }, random, None);
            assert_eq!(parsed.map(|(lease, ..)| lease), Ok(want), "{random:x}");
        }
    }
}
