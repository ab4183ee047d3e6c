//! A planner without health logic: it gives ownerless items to the least loaded worker, retries after a second, and
//! evens out counts. As the oracle, it is also told what is bad, and moves only a few items at once.

use std::collections::{BTreeMap, BTreeSet};

use crate::control::{Action, Control, Order, Report, SessionId, Truth};

/// No simulated worker loads fewer items at once.
const ORACLE_LOADS_MAX: usize = 4;

#[derive(Default)]
struct Member {
    name: String,
    is_strict: bool,
    is_fenced: bool,
    drains: bool,
    items: BTreeSet<usize>,
    loading: BTreeSet<usize>,
    stopping: BTreeSet<usize>,
}

#[derive(Default)]
pub(crate) struct Baseline {
    is_oracle: bool,
    now: u64,
    last_id: u64,
    tokens: Vec<u64>,
    members: BTreeMap<SessionId, Member>,
    waiting: BTreeSet<(u64, usize)>,
    ended: Vec<SessionId>,
}

impl Baseline {
    pub(crate) fn new(is_oracle: bool) -> Self {
        Self {
            is_oracle,
            ..Self::default()
        }
    }

    fn stop_one(&mut self, session: SessionId) -> Option<Order> {
        let member = self.members.get_mut(&session)?;
        let item = member.loading.pop_last().or(member.items.last().copied())?;
        member.items.remove(&item);
        member.stopping.insert(item);
        Some(Order {
            session,
            item,
            token: self.tokens[item],
            action: Action::Stop,
        })
    }

    /// Stops the items that must move. They get their new workers in the next step.
    fn even_out(&mut self, mut targets: BTreeSet<(usize, SessionId)>, orders: &mut Vec<Order>) {
        let mut planned: BTreeMap<SessionId, usize> = BTreeMap::new();
        while let Some((least, to)) = targets.pop_first() {
            let live = self
                .members
                .iter()
                .filter(|(_, member)| !member.is_fenced && !member.items.is_empty());
            let Some((&from, source)) = live.max_by_key(|(_, member)| (member.drains, member.items.len()))
            else {
                return;
            };
            let loads = planned.entry(to).or_insert(self.members[&to].loading.len());
            let would_queue =
                self.is_oracle && source.loading.len() <= ORACLE_LOADS_MAX && *loads >= ORACLE_LOADS_MAX;
            if !source.drains && (source.items.len() <= least + 1 || would_queue) {
                return;
            }
            *loads += 1;
            orders.extend(self.stop_one(from));
            targets.insert((least + 1, to));
        }
    }
}

impl Control for Baseline {
    fn put(&mut self) {
        self.waiting.insert((self.now, self.tokens.len()));
        self.tokens.push(0);
    }

    fn join(&mut self, name: &str, is_strict: bool) -> SessionId {
        if let Some((&id, old)) = self
            .members
            .iter_mut()
            .find(|(_, old)| old.name == name && !old.is_fenced)
        {
            old.is_fenced = true;
            self.ended.push(id);
            if !old.is_strict {
                self.expire(id);
            }
        }
        self.last_id += 1;
        self.members.insert(
            self.last_id,
            Member {
                name: name.to_owned(),
                is_strict,
                ..Member::default()
            },
        );
        self.last_id
    }

    fn take_ended(&mut self) -> Vec<SessionId> {
        std::mem::take(&mut self.ended)
    }

    fn expire(&mut self, session: SessionId) {
        if let Some(member) = self.members.remove(&session) {
            self.waiting
                .extend(member.items.union(&member.stopping).map(|item| (self.now, *item)));
        }
    }

    fn close(&mut self, session: SessionId) {
        self.expire(session);
    }

    fn drain(&mut self, session: SessionId) {
        self.members
            .entry(session)
            .and_modify(|member| member.drains = true);
    }

    fn report(&mut self, session: SessionId, reports: &[(usize, u64, Report)]) {
        let Some(member) = self.members.get_mut(&session).filter(|member| !member.is_fenced) else {
            return;
        };
        for (item, _, report) in reports.iter().filter(|(_, _, report)| *report != Report::Loading) {
            member.loading.remove(item);
            if *report != Report::Ready && (member.items.remove(item) || member.stopping.remove(item)) {
                self.waiting.insert((
                    self.now + if *report == Report::Failed { 1_000 } else { 0 },
                    *item,
                ));
            }
        }
    }

    fn change_leader(&mut self) {}

    fn plan(&mut self, now: u64, truth: &Truth<'_>) -> Vec<Order> {
        self.now = now;
        let live = self
            .members
            .iter()
            .filter(|(_, member)| !member.is_fenced && !member.drains);
        let mut targets: BTreeSet<_> = live.map(|(id, member)| (member.items.len(), *id)).collect();
        if self.is_oracle && targets.iter().any(|(_, id)| !(truth.is_bad_session)(*id)) {
            targets.retain(|(_, id)| !(truth.is_bad_session)(*id));
        }
        let mut orders = Vec::new();
        while !targets.is_empty() && self.waiting.first().is_some_and(|(at, _)| *at <= now) {
            let (_, item) = self.waiting.pop_first().unwrap();
            if self.is_oracle && (truth.is_bad_item)(item) {
                self.waiting.insert((now + 1_000, item));
                continue;
            }
            let (count, session) = targets.pop_first().unwrap();
            targets.insert((count + 1, session));
            let member = self.members.get_mut(&session).unwrap();
            member.items.insert(item);
            member.loading.insert(item);
            self.tokens[item] += 1;
            orders.push(Order {
                session,
                item,
                token: self.tokens[item],
                action: Action::Run(None),
            });
        }
        // Items that wait for their retry will fill the gaps.
        for _ in self.waiting.iter().filter(|_| !self.is_oracle) {
            let least = targets.pop_first();
            targets.extend(least.map(|(count, id)| (count + 1, id)));
        }
        self.even_out(targets, &mut orders);
        orders
    }
}
