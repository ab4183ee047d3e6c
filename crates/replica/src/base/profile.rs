//! Timeout presets, which are scaled up when the other replicas are farther away than the preset assumes.
//!
//! Before a follower starts an election, openraft waits for `election_timeout_max` (its leader lease) plus a
//! random time in `[min, max]`. That takes about twice the timeout, and the lease cannot be set separately.
//! It is only the fallback: the failure detector usually suspects a silent leader much sooner, after at least
//! `Timing::silence_floor`.
//!
//! A timeout is at least ten round trips, so that a brief overload is not taken for a failure. Disk latency
//! does not matter: heartbeats do not wait for the disk, and elections wait for the disk without a timeout.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A preset of heartbeat and election timeouts, chosen by the network distance between the replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Profile {
    /// One rack or one machine: round trips below a millisecond.
    Lan,
    /// Availability zones of one region: round trips of a few milliseconds. The default.
    #[default]
    Zone,
    /// Several regions: round trips of tens of milliseconds.
    Region,
}

/// The timeouts of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The interval between heartbeats.
    pub heartbeat: Duration,
    /// The shortest election timeout, which starts when the leader's lease has expired.
    pub election_min: Duration,
    /// The longest election timeout, and the duration of the leader's lease.
    pub election_max: Duration,
    /// The configured shortest silence after which a follower suspects the leader.
    pub(crate) silence_min: Option<Duration>,
}

/// The lowest setting for the shortest silence. Timers cannot send five probes in a shorter time.
const SILENCE_MIN_LOWEST: Duration = Duration::from_millis(10);
const ROUND_TRIPS_PER_TIMEOUT: u32 = 10;

impl Profile {
    /// All profiles.
    pub const ALL: [Self; 3] = [Self::Lan, Self::Zone, Self::Region];

    /// Returns the timeouts of this profile.
    #[must_use]
    pub fn timing(self) -> Timing {
        let (heartbeat, min, max) = match self {
            Self::Lan => (20, 80, 150),
            Self::Zone => (50, 250, 500),
            Self::Region => (200, 1_000, 2_000),
        };
        Timing {
            heartbeat: Duration::from_millis(heartbeat),
            election_min: Duration::from_millis(min),
            election_max: Duration::from_millis(max),
            silence_min: None,
        }
    }
}

impl Timing {
    /// How long a report of a silent leader binds its sender, and the default of [`Self::silence_floor`]. It is
    /// two heartbeats, but at least 100 ms, because busy hosts pause processes for tens of milliseconds.
    /// `election_min` caps it.
    pub(crate) fn suspicion_min(&self) -> Duration {
        (self.heartbeat * 2)
            .max(Duration::from_millis(100))
            .min(self.election_min)
    }

    /// The shortest silence after which a follower suspects the leader.
    pub(crate) fn silence_floor(&self) -> Duration {
        self.silence_min
            .unwrap_or_else(|| self.suspicion_min())
            .max(SILENCE_MIN_LOWEST)
            .min(self.election_max)
    }

    /// A report is renewed at each probe, so a high floor must not slow the probes down.
    pub(crate) fn probe_interval(&self) -> Duration {
        self.silence_floor().min(self.suspicion_min()) / 5
    }

    /// Multiplies the timeouts by a whole factor, if they are too short for `round_trip`.
    #[must_use]
    pub fn stretched_for(self, round_trip: Duration) -> Self {
        let factor = self.stretch(round_trip);
        Self {
            heartbeat: self.heartbeat * factor,
            election_min: self.election_min * factor,
            election_max: self.election_max * factor,
            silence_min: self.silence_min.map(|silence| silence.saturating_mul(factor)),
        }
    }

    /// The factor by which the timeouts must grow for `round_trip`, or 1 if they are long enough. It is at
    /// most 20, because a network that needs more is broken and should be fixed.
    #[must_use]
    pub fn stretch(&self, round_trip: Duration) -> u32 {
        let needed = round_trip.saturating_mul(ROUND_TRIPS_PER_TIMEOUT).as_micros();
        let available = self.election_min.as_micros().max(1);
        u32::try_from(needed.div_ceil(available))
            .unwrap_or(u32::MAX)
            .clamp(1, 20)
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lan => "lan",
            Self::Zone => "zone",
            Self::Region => "region",
        })
    }
}

/// The error for a string that is not the name of a profile.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a profile; choose lan, zone or region")]
pub struct UnknownProfile(String);

impl FromStr for Profile {
    type Err = UnknownProfile;

    fn from_str(text: &str) -> Result<Self, UnknownProfile> {
        Self::ALL
            .into_iter()
            .find(|profile| profile.to_string() == text)
            .ok_or_else(|| UnknownProfile(text.chars().take(40).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for profile in Profile::ALL {
            assert_eq!(profile.to_string().parse(), Ok(profile));
        }
        assert!("LAN".parse::<Profile>().is_err());
    }

    #[test]
    fn timeouts_are_scaled_up_only_for_a_long_round_trip() {
        let ms = Duration::from_millis;
        let cases = [
            ("a short round trip", Profile::Zone, ms(1), 1),
            ("a tenth of the timeout", Profile::Zone, ms(25), 1),
            ("a long round trip", Profile::Zone, ms(40), 2),
            ("a long round trip on lan", Profile::Lan, ms(40), 5),
            ("a broken network", Profile::Lan, ms(60_000), 20),
            ("nothing measured", Profile::Lan, ms(0), 1),
        ];
        for (name, profile, round_trip, factor) in cases {
            assert_eq!(profile.timing().stretch(round_trip), factor, "{name}");
            let stretched = profile.timing().stretched_for(round_trip);
            assert_eq!(
                stretched.election_max,
                profile.timing().election_max * factor,
                "{name}"
            );
        }
    }

    #[test]
    fn every_profile_keeps_the_proportions_that_openraft_requires() {
        for profile in Profile::ALL {
            let timing = profile.timing();
            assert!(
                timing.heartbeat * 3 <= timing.election_min,
                "{profile}: a timeout must span three heartbeats"
            );
            assert!(timing.election_min < timing.election_max, "{profile}");
        }
    }
}
