//! The state of a candidate for an elected role, and how heartbeat responses and time change it.

use std::time::{Duration, Instant};

use quorate_api::v1;

/// A lease on an elected role: the right to act as its only holder until the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Grant {
    /// The fencing token, which is higher than that of every earlier grant.
    pub token: u64,
    /// The holder must have stopped by then: one TTL after it sent its last confirmed renewal. Compare it
    /// with the clock before acting, because the state of a paused process is out of date.
    pub deadline: Instant,
}

/// The state of a [`Candidate`](super::Candidate). Every grant must be ended with
/// [`release`](super::Candidate::release) before the next one can begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleState {
    /// The candidate does not hold the role.
    Standby,
    /// The candidate holds the role.
    Active(Grant),
    /// The holder should stop and then release the grant. Renewals continue unless the grant was revoked.
    Stopping(Grant),
    /// The holder must stop at once: the deadline has passed, or the grant has ended in another way.
    Lost(Grant),
}

/// The settings that the application has chosen, which the next heartbeat sends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) eligible: bool,
    pub(super) priority: u32,
    pub(super) preempt_after_ms: Option<u64>,
    /// The fencing token of the last grant that was released; 0 for none.
    pub(super) released_token: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct HeartbeatAck {
    pub(super) response: v1::RoleHeartbeatResponse,
    pub(super) sent_at: Instant,
    pub(super) ttl: Duration,
}

impl RoleState {
    /// Returns the grant that has not been released yet.
    #[must_use]
    pub fn grant(&self) -> Option<Grant> {
        match *self {
            Self::Standby => None,
            Self::Active(grant) | Self::Stopping(grant) | Self::Lost(grant) => Some(grant),
        }
    }

    pub(super) fn to_lost(self) -> Self {
        self.grant().map_or(self, Self::Lost)
    }

    /// Returns the state after a heartbeat response. A new grant is released at once, through `settings`, if
    /// the candidate is ineligible, a stop is requested, or half of the TTL has already passed.
    pub(super) fn on_ack(self, ack: HeartbeatAck, now: Instant, settings: &mut Settings) -> Self {
        let HeartbeatAck {
            response,
            sent_at,
            ttl,
        } = ack;
        let renewed = Grant {
            token: response.token,
            deadline: sent_at + ttl,
        };
        match self {
            Self::Lost(_) => self,
            Self::Standby if !response.holds || response.token == settings.released_token => self,
            Self::Standby if settings.eligible && !response.stop_requested && now < sent_at + ttl / 2 => {
                Self::Active(renewed)
            }
            Self::Standby => {
                settings.released_token = response.token;
                self
            }
            Self::Active(grant) | Self::Stopping(grant) => {
                if now >= grant.deadline || !response.holds || response.token != grant.token {
                    Self::Lost(grant)
                } else if response.revoked {
                    Self::Stopping(grant)
                } else if response.stop_requested {
                    Self::Stopping(renewed)
                } else {
                    Self::Active(renewed)
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RoleState::{Active, Lost, Standby, Stopping};
    use super::*;

    #[test]
    fn a_deadline_counts_from_the_send_time_and_a_lost_grant_stays_lost() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let grant = |ms| Grant {
            token: 7,
            deadline: at(ms),
        };
        let response = |token, holds, stop_requested, revoked| v1::RoleHeartbeatResponse {
            token,
            holds,
            stop_requested,
            revoked,
        };
        let held = response(7, true, false, false);
        let (stop, revoked) = (response(7, true, true, false), response(7, true, true, true));
        let (old, new) = (grant(3_000), grant(4_000));
        // The heartbeat was sent at 1,000 ms with a TTL of 3,000, and token 5 had been released. Columns:
        // state, response, arrival time in ms, eligible, expected state, expected released token.
        let cases = [
            (Standby, held, 1_400, true, Active(new), 5),
            (Standby, held, 2_500, true, Standby, 7),
            (Standby, held, 1_400, false, Standby, 7),
            (Standby, stop, 1_400, true, Standby, 7),
            (Standby, response(5, true, false, false), 1_400, true, Standby, 5),
            (Standby, response(7, false, false, false), 1_400, true, Standby, 5),
            (Active(old), held, 2_999, false, Active(new), 5),
            (Active(old), held, 3_000, true, Lost(old), 5),
            (Active(old), stop, 1_400, true, Stopping(new), 5),
            (Active(old), revoked, 1_400, true, Stopping(old), 5),
            (
                Active(old),
                response(8, true, false, false),
                1_400,
                true,
                Lost(old),
                5,
            ),
            (
                Stopping(old),
                response(0, false, false, false),
                1_400,
                true,
                Lost(old),
                5,
            ),
            (Lost(old), held, 1_400, true, Lost(old), 5),
        ];
        for (index, (state, response, now_ms, eligible, want, released)) in cases.into_iter().enumerate() {
            let (sent_at, ttl) = (at(1_000), Duration::from_secs(3));
            let mut settings = Settings {
                eligible,
                released_token: 5,
                ..Settings::default()
            };
            let next = state.on_ack(
                HeartbeatAck {
                    response,
                    sent_at,
                    ttl,
                },
                at(now_ms),
                &mut settings,
            );
            assert_eq!((next, settings.released_token), (want, released), "case {index}");
        }
    }
}
