//! The delays that one replica measures, and the report in which it shares them. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_types::{NodeId, Term};
use tokio::time::Instant;

use super::candidacy::Candidacy;
use crate::consensus::transport::wire;

/// The time between two samples, and the pause between two probes.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
const WINDOW_SAMPLES: usize = 20;
/// A delay is *lasting* if this many samples of the window reach it, so that one short pause is not enough.
const LASTING_SAMPLES: usize = 6;
/// One of this many newest samples must reach it too, so that a fault that has ended no longer counts.
const RECENT_SAMPLES: usize = 5;
/// Fewer samples are enough if they are the newest, as when no probe passes at all.
const CONSECUTIVE_SAMPLES: usize = 4;

/// A replica is *busy* if it has received this much, about 250 kB/s, in two of the last [`BUSY_SAMPLES`].
const BUSY_BYTES: u64 = 50_000;
/// More than [`RECENT_SAMPLES`], so that a replica stays busy until the delays of its load no longer count.
const BUSY_SAMPLES: usize = 9;

/// A probe that fails sooner was refused. Until a first probe has waited this long, nothing is known of its link.
pub(super) const REFUSED_WITHIN: Duration = Duration::from_millis(100);
/// With a delay this long, clients time out. It is also the time after which a follower has lost its leader.
pub(super) const STALL: Duration = Duration::from_secs(3);

/// A summary of the last four seconds of a link or a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Delay {
    /// Evidence of a fault.
    pub(crate) lasting: Duration,
    /// Evidence of health, if it is short.
    pub(crate) worst: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Samples {
    newest_first: VecDeque<Duration>,
}

impl Samples {
    /// Adds a sample, and returns the new summary.
    pub(super) fn add(&mut self, sample: Duration) -> Delay {
        self.newest_first.push_front(sample);
        self.newest_first.truncate(WINDOW_SAMPLES);
        let mut longest_first = Vec::from(self.newest_first.clone());
        longest_first.sort_unstable_by(|a, b| b.cmp(a));
        let repeated = longest_first.get(LASTING_SAMPLES - 1);
        let recent = self.newest_first.iter().take(RECENT_SAMPLES).max();
        let consecutive = (0..CONSECUTIVE_SAMPLES)
            .map(|age| self.newest_first.get(age))
            .min()
            .flatten();
        Delay {
            lasting: repeated.min(recent).max(consecutive).copied().unwrap_or_default(),
            worst: longest_first[0],
        }
    }
}

/// Times the probes of one peer. The fastest round trip is subtracted, because distance is no fault.
#[derive(Debug, Default)]
pub(super) struct LinkTimer {
    /// When the oldest probe without a response was sent.
    waiting_since: Option<Instant>,
    /// The longest wait that has ended since the last sample.
    longest_wait: Duration,
    fastest: Option<Duration>,
    samples: Samples,
}

impl LinkTimer {
    pub(super) fn probe_sent(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
    }

    pub(super) fn response_received(&mut self, now: Instant, round_trip: Duration) {
        let waited = self.waiting_since.take().map(|since| now - since);
        self.longest_wait = self.longest_wait.max(waited.unwrap_or_default());
        self.fastest = Some(self.fastest.unwrap_or(round_trip).min(round_trip));
    }

    pub(super) fn sample(&mut self, now: Instant) -> Option<Delay> {
        let waiting = self.waiting_since.map(|since| now - since).unwrap_or_default();
        let wait = std::mem::take(&mut self.longest_wait).max(waiting);
        let is_known = self.fastest.is_some() || wait >= REFUSED_WITHIN;
        is_known.then(|| {
            self.samples
                .add(wait.saturating_sub(self.fastest.unwrap_or_default()))
        })
    }
}

/// Tells whether a replica has entries that it cannot commit. An idle one has none.
#[derive(Debug, Default)]
pub(super) struct CommitMeter {
    /// The commit index, and since when later entries have waited.
    waiting: Option<(Option<u64>, Instant)>,
}

impl CommitMeter {
    pub(super) fn sample(&mut self, now: Instant, committed: Option<u64>, last: Option<u64>) -> bool {
        self.waiting
            .take_if(|(before, _)| *before != committed || last <= committed);
        last > committed && now - self.waiting.get_or_insert((committed, now)).1 > STALL
    }
}

/// Tells from the bytes that a replica receives from its peers whether it is busy.
#[derive(Debug, Default)]
pub(super) struct LoadMeter {
    received_before: u64,
    was_busy: VecDeque<bool>,
}

impl LoadMeter {
    pub(super) fn sample(&mut self, received_total: u64) -> bool {
        let received = received_total - std::mem::replace(&mut self.received_before, received_total);
        self.was_busy.push_front(received >= BUSY_BYTES);
        self.was_busy.truncate(BUSY_SAMPLES);
        self.was_busy.iter().filter(|was_busy| **was_busy).count() >= 2
    }
}

/// How long a replica's leader has led, and how it came to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tenure {
    pub(crate) age: Duration,
    /// The leaders that were replaced in a row before this one.
    pub(crate) replacements: u32,
}

/// What one replica tells its peers in each response to a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DelayReport {
    /// The age of its oldest unsynced write.
    pub(crate) disk: Delay,
    pub(crate) links: BTreeMap<NodeId, Delay>,
    /// It receives many entries or a snapshot, behind which a probe has to wait.
    pub(crate) is_busy: bool,
    /// It has committed none of its waiting entries for [`STALL`].
    pub(crate) is_stuck: bool,
    /// The term of its leader, to which the next two fields refer.
    pub(crate) term: Term,
    pub(crate) wants_replacement: bool,
    pub(crate) tenure: Tenure,
    pub(crate) candidacy: Option<Candidacy>,
}

impl From<&DelayReport> for wire::DelayReport {
    fn from(report: &DelayReport) -> Self {
        let ms = |delay: Duration| u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
        let encode = |delay: &Delay| wire::Delay {
            lasting_ms: ms(delay.lasting),
            worst_ms: ms(delay.worst),
        };
        let links = report.links.iter().map(|(node, delay)| wire::LinkDelay {
            node: node.0,
            delay: Some(encode(delay)),
        });
        Self {
            disk: Some(encode(&report.disk)),
            links: links.collect(),
            busy: report.is_busy,
            stuck: report.is_stuck,
            term: report.term.0,
            wants_replacement: report.wants_replacement,
            replacements: report.tenure.replacements,
            term_age_ms: ms(report.tenure.age),
            candidacy: report.candidacy.map(Into::into),
            ..Self::default()
        }
    }
}

impl From<wire::DelayReport> for DelayReport {
    fn from(report: wire::DelayReport) -> Self {
        let decode = |delay: Option<wire::Delay>| {
            let delay = delay.unwrap_or_default();
            Delay {
                lasting: Duration::from_millis(delay.lasting_ms.into()),
                worst: Duration::from_millis(delay.worst_ms.into()),
            }
        };
        let links = report.links.into_iter();
        Self {
            disk: decode(report.disk),
            links: links
                .map(|link| (NodeId(link.node), decode(link.delay)))
                .collect(),
            is_busy: report.busy,
            is_stuck: report.stuck,
            term: Term(report.term),
            wants_replacement: report.wants_replacement,
            tenure: Tenure {
                age: Duration::from_millis(report.term_age_ms.into()),
                replacements: report.replacements,
            },
            candidacy: report.candidacy.map(Into::into),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_delay_lasts_if_it_is_repeated_and_recent() {
        let stall = [200, 400, 600, 800, 1_000, 1_200];
        let cases: [(&str, Vec<u64>, u64, u64); 7] = [
            (
                "a pause of a second that has ended",
                [&[1; 20][..], &stall[..5], &[1]].concat(),
                1,
                1_000,
            ),
            ("a short pause", [&[1; 20][..], &stall[..3]].concat(), 1, 600),
            ("a slow start", stall[..3].to_vec(), 0, 600),
            ("a stall", [&[1; 20][..], &stall[..4]].concat(), 200, 800),
            ("every third probe is late", [1, 1, 300].repeat(7), 300, 300),
            ("a stall that has ended", [&stall[..], &[1; 5]].concat(), 1, 1_200),
            ("a stall that is forgotten", [&stall[..], &[1; 20]].concat(), 1, 1),
        ];
        for (name, values, lasting, worst) in cases {
            let (mut samples, mut delay) = (Samples::default(), Delay::default());
            for value in values {
                delay = samples.add(ms(value));
            }
            assert_eq!((delay.lasting, delay.worst), (ms(lasting), ms(worst)), "{name}");
        }
    }

    #[test]
    fn distance_is_no_delay_but_repeated_attempts_add_up() {
        let (mut link, start) = (LinkTimer::default(), Instant::now());
        let worst = |link: &mut LinkTimer, now| link.sample(now).map(|delay| delay.worst);
        link.probe_sent(start);
        assert_eq!(worst(&mut link, start + ms(1)), None);
        link.response_received(start + ms(150), ms(150));
        assert_eq!(worst(&mut link, start + ms(200)), Some(ms(0)));
        link.probe_sent(start + ms(1_000));
        link.probe_sent(start + ms(2_000));
        assert_eq!(worst(&mut link, start + ms(2_050)), Some(ms(900)));
        link.response_received(start + ms(2_150), ms(150));
        assert_eq!(worst(&mut link, start + ms(2_250)), Some(ms(1_000)));
    }

    #[test]
    fn only_a_replica_with_waiting_entries_is_stuck() {
        let (mut meter, start) = (CommitMeter::default(), Instant::now());
        let samples = [(0, 5, 5), (9, 5, 5), (10, 5, 6), (14, 5, 7), (15, 6, 7)];
        let sample = |(second, committed, last): (u64, u64, u64)| {
            meter.sample(start + ms(second * 1_000), Some(committed), Some(last))
        };
        assert_eq!(samples.map(sample), [false, false, false, true, false]);
    }

    #[test]
    fn one_burst_makes_no_replica_busy() {
        let mut meter = LoadMeter::default();
        assert!(!meter.sample(10 * BUSY_BYTES));
        assert!(meter.sample(11 * BUSY_BYTES));
        let still_busy = (0..100).take_while(|_| meter.sample(11 * BUSY_BYTES)).count();
        assert!((RECENT_SAMPLES + 2..WINDOW_SAMPLES).contains(&still_busy));
    }
}
