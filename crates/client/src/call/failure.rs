//! Classifies the gRPC status of a failed attempt.
//!
//! Only Quorate's own error details prove that a request was not executed, unless HTTP/2 shows that it was not
//! delivered. Any other status comes from the transport, a proxy or a dying process, and leaves the outcome unknown.

use std::error::Error as _;
use std::time::Duration;

use quorate_api::v1::error_detail::Kind;
use quorate_api::{decode_detail, v1};
use tonic::{Code, Status};

use crate::error::Error;
use crate::status_text::{describe_status, truncate};
use crate::topology::Leader;

/// The shortest delay before an overloaded replica is retried, even if it asks for no delay.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(10);

/// Why an attempt failed, which decides whether and where to retry.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The request was not executed here. The replica may know the leader.
    Redirected(Option<Leader>),
    Overloaded {
        retry_after: Duration,
    },
    /// The connection broke, or the replica does not know the outcome of the request.
    Ambiguous,
    /// The cluster does not know the client id in the request id.
    ClientUnknown,
    /// The cluster has evicted the cached result of this request id.
    ResultEvicted,
    /// An error that no retry changes.
    Final(Error),
    /// The server does not know the method, or its response cannot be decoded.
    Protocol(Error),
}

impl Failure {
    pub(crate) fn classify(status: &Status) -> Self {
        match decode_detail(status) {
            Ok(Some(kind)) => Self::from_detail(kind, status),
            Ok(None) => Self::from_code(status),
            Err(error) => Self::Protocol(Error::Protocol {
                message: format!("cannot decode a response: {}", describe_status(status)),
                source: Some(Box::new(error)),
            }),
        }
    }

    pub(crate) fn may_be_executed(&self) -> bool {
        match self {
            Self::Ambiguous | Self::Protocol(_) => true,
            Self::Redirected(_)
            | Self::Overloaded { .. }
            | Self::ClientUnknown
            | Self::ResultEvicted
            | Self::Final(_) => false,
        }
    }

    fn from_detail(kind: Kind, status: &Status) -> Self {
        match kind {
            Kind::NotLeader(not_leader) => {
                Self::Redirected(not_leader.leader.as_ref().and_then(Leader::from_hint))
            }
            Kind::Overloaded(overloaded) => Self::Overloaded {
                retry_after: Duration::from_millis(overloaded.retry_after_ms.into()).max(RETRY_AFTER_MIN),
            },
            Kind::OutcomeUnknown(_) => Self::Ambiguous,
            Kind::Malformed(malformed) => Self::Final(Error::invalid(
                truncate(&malformed.field),
                truncate(status.message()),
            )),
            Kind::Refused(_) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => {
                Self::Final(Error::Denied {
                    message: truncate(status.message()),
                })
            }
            Kind::Refused(rejected) => match rejected.reason() {
                v1::Reason::ClientUnknown => Self::ClientUnknown,
                v1::Reason::RequestForgotten => Self::ResultEvicted,
                reason => Self::Final(Error::Refused {
                    reason,
                    message: truncate(status.message()),
                    milvus_code: rejected.milvus_code,
                }),
            },
        }
    }

    fn from_code(status: &Status) -> Self {
        // Only a status that tonic created in this process has a source: the transport failed.
        let is_local = status.source().is_some();
        match status.code() {
            _ if status.source().is_some_and(quorate_host::was_not_delivered) => Self::Redirected(None),
            Code::Unimplemented
            | Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::FailedPrecondition
            | Code::OutOfRange
                if !is_local =>
            {
                Self::Protocol(Error::protocol(describe_status(status)))
            }
            _ => Self::Ambiguous,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_api::status_with_detail;

    use super::*;

    fn hint() -> Option<v1::LeaderHint> {
        Some(v1::LeaderHint {
            node_id: 2,
            address: "b:2".to_owned(),
            term: 7,
        })
    }

    fn rejected(reason: v1::Reason) -> Status {
        let kind = Kind::Refused(v1::Refused {
            reason: reason.into(),
            milvus_code: 100,
        });
        status_with_detail(Code::NotFound, "no such thing", kind)
    }

    fn local_status(code: Code) -> Status {
        let mut status = Status::new(code, "transport error");
        status.set_source(Arc::new(std::io::Error::other("connection reset")));
        status
    }

    #[test]
    fn statuses_are_classified() {
        let not_leader =
            |leader| status_with_detail(Code::Unavailable, "", Kind::NotLeader(v1::NotLeader { leader }));
        let overloaded = Kind::Overloaded(v1::Overloaded { retry_after_ms: 40 });
        let malformed = Kind::Malformed(v1::Malformed {
            field: "schema.fields".to_owned(),
        });
        let unknown = Kind::OutcomeUnknown(v1::OutcomeUnknown {});
        let mut bad_hint = hint();
        bad_hint.as_mut().expect("a hint").address = "nowhere".to_owned();
        let cases: Vec<(&str, Status, &str, bool)> = vec![
            (
                "a redirect",
                not_leader(hint()),
                "Redirected(Some(Leader { node: NodeId(2)",
                false,
            ),
            (
                "a redirect without a leader",
                not_leader(None),
                "Redirected(None)",
                false,
            ),
            (
                "a redirect to an invalid address",
                not_leader(bad_hint),
                "Redirected(None)",
                false,
            ),
            (
                "overloaded",
                status_with_detail(Code::ResourceExhausted, "", overloaded),
                "Overloaded { retry_after: 40ms",
                false,
            ),
            (
                "outcome unknown",
                status_with_detail(Code::Unavailable, "", unknown),
                "Ambiguous",
                true,
            ),
            (
                "malformed",
                status_with_detail(Code::InvalidArgument, "too many", malformed),
                "Final(Invalid { field: \"schema.fields\", message: \"too many\"",
                false,
            ),
            (
                "rejected",
                rejected(v1::Reason::CollectionNotFound),
                "Final(Refused { reason: CollectionNotFound, message: \"no such thing\", milvus_code: 100",
                false,
            ),
            (
                "client unknown",
                rejected(v1::Reason::ClientUnknown),
                "ClientUnknown",
                false,
            ),
            (
                "the cached result was evicted",
                rejected(v1::Reason::RequestForgotten),
                "ResultEvicted",
                false,
            ),
            ("plain unavailable", Status::unavailable("bye"), "Ambiguous", true),
            ("a dying server", Status::cancelled(""), "Ambiguous", true),
            ("a server panic", Status::internal("panicked"), "Ambiguous", true),
            ("a timeout", Status::deadline_exceeded(""), "Ambiguous", true),
            ("proxy limit", Status::resource_exhausted(""), "Ambiguous", true),
            ("a disconnect", local_status(Code::Unknown), "Ambiguous", true),
            (
                "a broken connection with a code that a server could send",
                local_status(Code::PermissionDenied),
                "Ambiguous",
                true,
            ),
            (
                "a server that is not Quorate",
                Status::unimplemented("what?"),
                "Protocol(Protocol { message: \"Unimplemented, what?\"",
                true,
            ),
            (
                "undecodable error details",
                Status::with_details(Code::Aborted, "x", vec![0xff; 9].into()),
                "Protocol(Protocol { message: \"cannot decode a response: Aborted, x\"",
                true,
            ),
        ];
        for (name, status, want, may_be_executed) in cases {
            let got = Failure::classify(&status);
            assert!(format!("{got:?}").starts_with(want), "{name}: {got:?}");
            assert_eq!(got.may_be_executed(), may_be_executed, "{name}");
        }
    }

    #[test]
    fn a_description_names_each_cause_once_and_is_short() {
        assert_eq!(
            describe_status(&local_status(Code::Unknown)),
            "Unknown, transport error: connection reset"
        );
        assert_eq!(describe_status(&Status::unavailable("")), "Unavailable");
        assert_eq!(
            describe_status(&Status::unavailable("ä".repeat(10_000)))
                .chars()
                .count(),
            303
        );
    }
}
