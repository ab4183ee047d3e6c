//! Keeping the leases: their clocks run on the leader alone, and what runs out is proposed for expiry.
//!
//! Renewals never enter the log; one is acknowledged only behind a read barrier that began after it arrived,
//! so that a deposed leader cannot confirm what its successor takes away, and never once the lease's expiry is proposed.
//! A new leader starts every clock at full time to live after it has applied its first entry, spread, so that sessions
//! that all lost their leader do not all expire in one moment, and then subtracts the idle time that the previous leader
//! reports ([`super::handover`]). Sessions are followed by their changes; etcd's leases, which make none, by
//! comparing what there is with what the clocks know.
//!
//! Where a grace for orphans is set, a lease of etcd's whose keeper's connection broke is expired after it, like any other that
//! runs out, unless there is a sign of life ([`super::orphans`]). The grace begins no sooner than this replica's leader term.
//! With that setting, a lease whose holder may be waiting for a silent replica also gets [`SILENT_REPLICA_EXTENSION`].

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_host::entropy;
use quorate_machine::{Command, Image, KvGrant, KvLease, KvLeaseNews, KvLeases, Lease, LeaseId, Resource};
use quorate_types::{NodeId, Term};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::kv::{Asked, KvLeaseTime, LeaseRequest, LeaseStatus};
use super::orphan_guard::OrphanGuard;
use super::sessions::resume_within;
use super::timers::{Idle, LeaseTimers, Leased};
use crate::base::metrics::OrphanCounters;
use crate::base::unavailable::Unavailable;
use crate::services::LeaderServices;
use crate::state::watch::Cancelled;

/// Leases that one command expires at most; more are due at once only after a disaster, and follow in the next.
const EXPIRIES_PER_COMMAND: usize = 1_024;
/// How long the leader waits for the outcome of an expiry before it proposes the rest.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A pause after an expiry that was not executed for a passing reason.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// After a change of leader every lease lives longer by up to this part of its time to live.
const SPREAD: f64 = 0.1;
/// After a change of leader all sessions are to come back within some time. For so many times as long, and again after each that comes back, a
/// stream that breaks or comes late says more of the crowd than of its worker, and no session ends for it. With two busy loops beside 10,000
/// sessions on two cores they took 23 s to come back, and 684 were lost when only the first such time counted.
const CROWDED: u32 = 3;
/// However often leaders change and other sessions return, a session waits at most this much longer than its TTL and one
/// crowded period.
const CROWD_WAIT_MAX: Duration = Duration::from_secs(60);
/// Added to the TTL of a lease that is kept through a silent replica. With common settings a gRPC client needs up to this
/// long to give up on a connection: it pings after 10 s and waits 20 s.
const SILENT_REPLICA_EXTENSION: Duration = Duration::from_secs(30);
/// Keys of an orphan that are counted for the log.
const KEYS_COUNTED_MAX: usize = 1_000;

/// The clocks, while this replica leads; shared with the sessions' streams.
#[derive(Debug)]
pub(crate) struct Lessor {
    started: Instant,
    running: Mutex<Option<Running>>,
    /// The last term that this replica led, and the leases that nobody renewed in it. Locked after `running`.
    last_term: Mutex<Option<(Term, Vec<Idle>)>>,
    /// A lease of etcd's whose keeper's connection broke ends after this; `None`: connections do not matter.
    orphan_grace: Option<Duration>,
    counters: OrphanCounters,
    /// The next moment of expiry may have come closer.
    sooner: Notify,
}

#[derive(Debug)]
struct Running {
    term: Term,
    /// When the clocks started. `None` if they started before in this term, so that renewals may have been forgotten.
    first_started: Option<Duration>,
    /// The latest time at which this replica is known to have led with a majority.
    confirmed: Duration,
    clocks: LeaseTimers,
    /// In what time all sessions are to come back.
    back_within: Duration,
    /// See [`CROWDED`].
    crowded_until: Duration,
    /// Absent when connections do not matter.
    guard: Option<OrphanGuard>,
    /// etcd's leases that the clocks know.
    known: KvLeases,
}

impl Running {
    /// Starts the clocks of leases that are new and stops those of leases that are gone.
    fn follow(&mut self, leases: &KvLeases, now: Duration) {
        // Whoever comes late with an older state changes nothing.
        if leases.revision() <= self.known.revision() {
            return;
        }
        for news in leases.news(&self.known) {
            match news {
                KvLeaseNews::Granted(lease) => self.clocks.start(Leased::Kv(lease.grant), ttl(lease), now),
                KvLeaseNews::Ended(grant) => {
                    self.clocks.stop(Leased::Kv(grant));
                    if let Some(guard) = &mut self.guard {
                        guard.ended(grant);
                    }
                }
            }
        }
        self.known = leases.clone();
    }

    /// Until when a lease that is due lives on, because its holder may be unable to renew it.
    fn extended_until(&self, lease: Leased, silent: &[NodeId]) -> Option<Duration> {
        match lease {
            Leased::Session(_) => {
                let latest = self.clocks.ttl_ends(lease)? + self.back_within * CROWDED + CROWD_WAIT_MAX;
                Some(self.crowded_until.min(latest))
            }
            Leased::Kv(grant) => {
                let is_orphan = self.guard.as_ref()?.is_orphan(grant);
                let ttl_ends = self.clocks.ttl_ends_via(lease, silent)?;
                (!is_orphan).then_some(ttl_ends + SILENT_REPLICA_EXTENSION)
            }
        }
    }

    /// Takes what is told, and answers. Adds to `spared` how many leases are orphans no more.
    fn say(
        &mut self,
        question: LeaseRequest,
        via: Option<NodeId>,
        arrived: Duration,
        now: Duration,
        spared: &mut usize,
    ) -> LeaseStatus {
        if let Asked::Back { at, host } = question.asked {
            if let Some(guard) = &mut self.guard {
                *spared += guard.back(&mut self.clocks, host, at);
            }
            return LeaseStatus::Absent;
        }
        let Some(lease) = self.known.get(question.lease) else {
            return LeaseStatus::Absent;
        };
        let of = Leased::Kv(lease.grant);
        match &mut self.guard {
            Some(guard) => {
                *spared += guard.take(&mut self.clocks, lease.grant, question, arrived);
            }
            None if question.asked == Asked::Renew => {
                self.clocks.renew(of, arrived);
            }
            None => {}
        }
        if let (Asked::Renew, Some(follower)) = (question.asked, via) {
            self.clocks.renewed_via(of, follower);
        }
        match self.clocks.left(of, now) {
            None => LeaseStatus::Expiring,
            Some(left) => LeaseStatus::Lives(KvLeaseTime {
                ttl_s: lease.ttl_s,
                left,
            }),
        }
    }
}

fn ttl(lease: KvLease) -> Duration {
    Duration::from_secs(lease.ttl_s)
}

impl Lessor {
    pub(crate) fn new(orphan_grace: Option<Duration>, counters: OrphanCounters) -> Self {
        Self {
            started: Instant::now(),
            running: Mutex::new(None),
            last_term: Mutex::new(None),
            orphan_grace,
            counters,
            sooner: Notify::new(),
        }
    }

    fn running(&self) -> MutexGuard<'_, Option<Running>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_term(&self) -> MutexGuard<'_, Option<(Term, Vec<Idle>)>> {
        self.last_term.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Starts every clock at full time to live, spread. Sessions have the time in which all of them are to come back on top.
    pub(crate) fn claim(&self, term: Term, image: &Image) {
        quorate_types::sabotage!(StaleLeaderExpires => if self.running().is_some() {
            return;
        });
        let now = self.now();
        let mut clocks = LeaseTimers::default();
        let mut start = |lease, ttl: Duration, from| {
            let spread = ttl.mul_f64(SPREAD * entropy::random_fraction());
            clocks.start_awaited(lease, ttl, from + spread);
        };
        let back_within = resume_within(image.counts().sessions);
        for lease in image.leases() {
            let ttl = Duration::from_millis(lease.ttl_ms);
            start(Leased::Session(lease.id), ttl, now + back_within);
        }
        let known = image.kv_leases();
        for lease in known.iter() {
            start(Leased::Kv(lease.grant), ttl(lease), now);
        }
        let mut running = self.running();
        // The clocks restart within a term after a lost majority, or when the leader has fallen behind its own watch.
        let earlier = match (running.as_ref(), &*self.last_term()) {
            (Some(running), _) => Some(running.clocks.idle(running.confirmed)),
            (None, Some((last, idle))) if *last == term => Some(idle.clone()),
            (None, _) => None,
        };
        for (lease, idle) in earlier.iter().flatten() {
            clocks.inherit(*lease, *idle, now);
        }
        *running = Some(Running {
            term,
            first_started: earlier.is_none().then_some(now),
            confirmed: now,
            clocks,
            back_within,
            crowded_until: now + back_within * CROWDED,
            guard: self
                .orphan_grace
                .map(|grace| OrphanGuard::new(self.started, now, grace)),
            known,
        });
        self.sooner.notify_one();
    }

    /// Stops all clocks: another replica keeps the leases now.
    pub(crate) fn renounce(&self) {
        quorate_types::sabotage!(StaleLeaderExpires => return;);
        let mut running = self.running();
        if let Some(ended) = running.take() {
            *self.last_term() = Some((ended.term, ended.clocks.idle(ended.confirmed)));
        }
    }

    /// Whether some lease from an earlier term has not been renewed in this one.
    pub(crate) fn awaits_renewals(&self) -> bool {
        self.running()
            .as_ref()
            .is_some_and(|running| running.clocks.awaits_any())
    }

    /// A read barrier that began at `began` has passed.
    pub(crate) fn confirmed(&self, began: Instant) {
        if let Some(running) = self.running().as_mut() {
            running.confirmed = began.duration_since(self.started);
        }
    }

    /// The leases that nobody renewed while this replica led `term`; empty if it does not remember that term. `None` while
    /// it still keeps the leases in that term.
    pub(crate) fn idle_in(&self, term: Term) -> Option<Vec<Idle>> {
        let running = self.running();
        if running.as_ref().is_some_and(|running| running.term == term) {
            return None;
        }
        match &*self.last_term() {
            Some((last, idle)) if *last == term => Some(idle.clone()),
            _ => Some(Vec::new()),
        }
    }

    /// Subtracts the idle times that the previous leader reported.
    pub(crate) fn inherit(&self, idle: &[Idle]) {
        if let Some(running) = self.running().as_mut()
            && let Some(since) = running.first_started
        {
            for (lease, idle) in idle {
                running.clocks.inherit(*lease, *idle, since);
            }
        }
        self.sooner.notify_one();
    }

    /// A lease was granted.
    fn granted(&self, lease: Lease) {
        let now = self.now();
        if let Some(running) = self.running().as_mut() {
            let ttl = Duration::from_millis(lease.ttl_ms);
            running.clocks.start_new(Leased::Session(lease.id), ttl, now);
        }
        self.sooner.notify_one();
    }

    fn ended(&self, lease: LeaseId) {
        if let Some(running) = self.running().as_mut() {
            running.clocks.stop(Leased::Session(lease));
        }
    }

    /// etcd's leases are these now.
    fn follow(&self, leases: &KvLeases) {
        let now = self.now();
        if let Some(running) = self.running().as_mut() {
            running.follow(leases, now);
        }
        self.sooner.notify_one();
    }

    /// Answers questions about etcd's leases as of `arrived`; the barrier has been passed since, and `leases` are as new
    /// as that. `via` is the follower that forwarded them. `None` when the clocks do not run here.
    pub(crate) fn answer(
        &self,
        leases: &KvLeases,
        questions: &[LeaseRequest],
        via: Option<NodeId>,
        arrived: Instant,
    ) -> Option<Vec<LeaseStatus>> {
        let arrived = arrived.duration_since(self.started);
        let now = self.now();
        let mut running = self.running();
        let running = running.as_mut()?;
        running.follow(leases, now);
        let due = running.clocks.next_due();
        let mut spared = 0;
        let mut say = |question: &LeaseRequest| running.say(*question, via, arrived, now, &mut spared);
        let said = questions.iter().map(&mut say).collect();
        if running.clocks.next_due() < due {
            self.sooner.notify_one();
        }
        self.counters.renewed(spared);
        Some(said)
    }

    /// Those of `leases` whose keeper is gone.
    fn orphans(&self, leases: &[KvGrant]) -> Vec<KvGrant> {
        let running = self.running();
        let guard = running.as_ref().and_then(|running| running.guard.as_ref());
        let is_orphan = |lease: &&KvGrant| guard.is_some_and(|guard| guard.is_orphan(**lease));
        leases.iter().filter(is_orphan).copied().collect()
    }

    /// Renews `lease` as of `arrived`; the barrier has been passed since. `None` when it cannot be renewed any more.
    pub(crate) fn renew(&self, lease: LeaseId, arrived: Instant) -> Option<Duration> {
        let (arrived, now) = (arrived.duration_since(self.started), self.now());
        let mut running = self.running();
        let running = running.as_mut()?;
        let of = Leased::Session(lease);
        let returns = running.clocks.is_awaited(of);
        let ttl = running.clocks.renew(of, arrived)?;
        if returns {
            running.crowded_until = running.crowded_until.max(now + running.back_within * CROWDED);
        }
        Some(ttl)
    }

    /// The holder's stream broke: unless it renews within `grace`, the lease ends. It may be so new that its grant was not heard of here.
    pub(crate) fn suspect(&self, lease: Lease, grace: Duration) {
        let now = self.now();
        if let Some(running) = self.running().as_mut() {
            let grace = grace.max(running.crowded_until.saturating_sub(now));
            let of = Leased::Session(lease.id);
            running
                .clocks
                .start_new(of, Duration::from_millis(lease.ttl_ms), now);
            running.clocks.suspect(of, now, grace);
        }
        self.sooner.notify_one();
    }

    /// Takes the leases that are to expire now. `silent` are the replicas that may have clients and do not respond.
    fn take_due(&self, silent: &[NodeId]) -> Vec<Leased> {
        let now = self.now();
        let mut running = self.running();
        let Some(running) = running.as_mut() else {
            return Vec::new();
        };
        let mut due = running.clocks.take_due(now, EXPIRIES_PER_COMMAND);
        due.retain(|lease| {
            let until = running
                .extended_until(*lease, silent)
                .filter(|until| *until > now);
            if let Some(until) = until {
                running.clocks.put_back(&[*lease]);
                running.clocks.clear(*lease, until);
            }
            until.is_none()
        });
        due
    }

    fn put_back(&self, leases: &[Leased]) {
        if let Some(running) = self.running().as_mut() {
            running.clocks.put_back(leases);
        }
    }

    fn next_due(&self) -> Option<Instant> {
        let due = self.running().as_ref()?.clocks.next_due()?;
        Some(self.started + due)
    }
}

/// Proposes expiries, and follows the sessions that come and go, until `end`.
pub(crate) async fn run(services: LeaderServices, term: Term, end: CancellationToken) {
    let keeper = &services.leases;
    // The clocks were started from an image at least as new as this revision; what comes after is news.
    let mut watcher = match services
        .hub
        .watch(services.applied_state.image().revision().next())
    {
        Ok(watcher) => watcher,
        Err(error) => {
            tracing::error!(%error, "the leader cannot watch for session changes; sessions and leases will not expire in this \
                 term");
            return;
        }
    };
    let mut kv_leases = services.applied_state.kv_leases();
    // What was granted between the claim and now.
    keeper.follow(&services.applied_state.image().kv_leases());
    loop {
        let due = keeper.next_due();
        tokio::select! {
            news = watcher.next() => match news {
                Ok(change_set) => follow(&services, &change_set.changes),
                Err(Cancelled::Stopped) => return,
                // Too far behind to follow: start over from the present state, at full time to live.
                Err(Cancelled::Compacted { .. }) => {
                    keeper.claim(term, &services.applied_state.image());
                    match services.hub.watch(services.applied_state.image().revision().next()) {
                        Ok(fresh) => watcher = fresh,
                        Err(_) => return,
                    }
                }
            },
            () = async { sleep_until(due.unwrap_or_else(Instant::now)).await }, if due.is_some() => {
                expire(&services).await;
            }
            Ok(()) = kv_leases.changed() => keeper.follow(&services.applied_state.image().kv_leases()),
            () = keeper.sooner.notified() => {}
            () = end.cancelled() => return,
        }
    }
}

fn follow(services: &LeaderServices, changes: &[quorate_machine::Change]) {
    for change in changes {
        match (change.resource_before(), change.resource_after()) {
            (None, Some(Resource::Session(session))) => {
                // The image may be past the session's end already; its change set follows.
                if let Some(lease) = services.applied_state.image().lease(session.id) {
                    services.leases.granted(lease);
                }
            }
            (Some(Resource::Session(session)), None) => services.leases.ended(session.id),
            _ => {}
        }
    }
}

async fn expire(services: &LeaderServices) {
    let mut silent: Vec<_> = services
        .members
        .borrow()
        .iter()
        .map(|member| member.node)
        .collect();
    silent.retain(|node| services.peer_table.is_silent(*node));
    let due = services.leases.take_due(&silent);
    let (mut sessions, mut grants) = (Vec::new(), Vec::new());
    for lease in &due {
        match lease {
            Leased::Session(id) => sessions.push(*id),
            Leased::Kv(grant) => grants.push(*grant),
        }
    }
    if !sessions.is_empty() {
        let leases: Vec<_> = sessions.iter().copied().map(Leased::Session).collect();
        propose(services, Command::ExpireLeases { ids: sessions }, &leases).await;
    }
    if !grants.is_empty() {
        let leases: Vec<_> = grants.iter().copied().map(Leased::Kv).collect();
        let orphans = services.leases.orphans(&grants);
        let image = services.applied_state.image();
        let keys = |lease: &KvGrant| image.kv_lease_keys(lease.lease).take(KEYS_COUNTED_MAX).count();
        let orphans: Vec<_> = orphans.iter().map(|lease| (lease.lease, keys(lease))).collect();
        if propose(services, Command::ExpireKvLeases { grants }, &leases).await {
            for (lease, keys) in &orphans {
                tracing::info!(
                    lease,
                    keys,
                    "revoked an orphaned lease: its holder's connection broke, and the holder did not \
                     return within the grace period"
                );
            }
            services.leases.counters.revoked(orphans.len());
        }
    }
}

/// Whether it was executed.
async fn propose(services: &LeaderServices, expiry: Command, leases: &[Leased]) -> bool {
    tracing::info!(leases = leases.len(), "expiring leases");
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    match services.proposer.propose(&expiry, None, deadline).await {
        // Applied; what has ended loses its clock. A refusal cannot be: unknown leases are skipped.
        Ok(_) => true,
        // It may be applied at any moment: these leases stay beyond renewal. If it is not, the next leader starts anew.
        Err(Unavailable::OutcomeUnknown) => {
            tracing::warn!("the outcome of a lease expiry is unknown");
            false
        }
        Err(error) => {
            tracing::debug!(%error, "a lease expiry was not executed");
            services.leases.put_back(leases);
            tokio::time::sleep(RETRY_PAUSE).await;
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::{Machine, OpenSession, Worker, WorkerKind};
    use quorate_types::Index;
    use quorate_types::limits::SESSION_TTL_MS_MIN;
    use tokio::time::advance;

    use super::*;

    fn with_sessions(count: u64) -> Image {
        let mut machine = Machine::genesis();
        for number in 0..count {
            let open = Command::OpenSession(OpenSession {
                worker: Worker {
                    kind: WorkerKind::Proxy,
                    name: format!("w{number}"),
                    address: "10.0.0.1:1".to_owned(),
                    zone: String::new(),
                    resource_group: String::new(),
                    capacity: Default::default(),
                },
                ttl_ms: SESSION_TTL_MS_MIN,
            });
            let applied = machine
                .apply(Index(number), &open.encode(1, None))
                .expect("applies");
            assert!(applied.outcome.is_ok());
        }
        machine.image()
    }

    #[tokio::test(start_paused = true)]
    async fn no_session_ends_while_others_still_come_back() {
        const COUNT: u64 = 500;
        let image = with_sessions(COUNT);
        let leases: Vec<_> = image.leases().collect();
        let keeper = Lessor::new(None, OrphanCounters::default());
        keeper.claim(Term(1), &image);
        let crowded = resume_within(COUNT) * CROWDED;
        // They take far longer than a time to live, one after the other.
        for lease in &leases[..10] {
            advance(crowded - Duration::from_millis(1)).await;
            assert!(keeper.renew(lease.id, Instant::now()).is_some());
            assert_eq!(keeper.take_due(&[]), []);
            keeper.suspect(leases[10], Duration::ZERO);
            assert_eq!(keeper.take_due(&[]), [], "its stream broke in the crowd");
        }
        assert!((crowded * 9).as_millis() > 2 * u128::from(SESSION_TTL_MS_MIN));
        advance(crowded).await;
        let ended = keeper.take_due(&[]);
        assert!(ended.contains(&Leased::Session(leases[10].id)), "now it is dead");
        assert!(
            !ended.contains(&Leased::Session(leases[9].id)),
            "it came back last"
        );
        assert!(ended.len() as u64 > COUNT - 11);

        assert!(keeper.renew(leases[9].id, Instant::now()).is_some());
        keeper.suspect(leases[9], Duration::ZERO);
        assert_eq!(
            keeper.take_due(&[]),
            [Leased::Session(leases[9].id)],
            "who renews again is no crowd"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_after_every_election_does_not_keep_a_session_alive() {
        const COUNT: u64 = 500;
        let image = with_sessions(COUNT);
        let keeper = Lessor::new(None, OrphanCounters::default());
        let began = Instant::now();
        let crowded = resume_within(COUNT) * CROWDED;
        for term in 1.. {
            keeper.claim(Term(term), &image);
            keeper.inherit(&keeper.idle_in(Term(term - 1)).expect("an earlier term"));
            advance(crowded / 2).await;
            keeper.confirmed(Instant::now());
            if !keeper.take_due(&[]).is_empty() {
                break;
            }
            assert!(began.elapsed() < CROWD_WAIT_MAX * 2, "no session has expired");
            keeper.renounce();
        }
        assert!(began.elapsed() > CROWD_WAIT_MAX, "the crowd gave no protection");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_adds_up_when_a_leader_keeps_losing_its_majority() {
        let image = with_sessions(1);
        let keeper = Lessor::new(None, OrphanCounters::default());
        let mut due = Vec::new();
        for _ in 0..3 {
            keeper.claim(Term(2), &image);
            advance(Duration::from_millis(SESSION_TTL_MS_MIN * 2 / 5)).await;
            keeper.confirmed(Instant::now());
            due.push(keeper.take_due(&[]).len());
            keeper.renounce();
            advance(Duration::from_secs(60)).await;
        }
        assert_eq!(due, [0, 0, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn clocks_that_restart_within_a_term_ignore_the_previous_leader() {
        let image = with_sessions(1);
        let session = image.leases().next().expect("a session").id;
        let keeper = Lessor::new(None, OrphanCounters::default());
        keeper.claim(Term(2), &image);
        assert_eq!(keeper.idle_in(Term(2)), None, "it may still renew");
        let ttl = keeper.renew(session, Instant::now()).expect("it lives");
        keeper.claim(Term(2), &image);
        keeper.inherit(&[(Leased::Session(session), ttl)]);
        advance(ttl / 2).await;
        assert_eq!(keeper.take_due(&[]), []);
    }
}
