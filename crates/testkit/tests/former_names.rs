//! Checks that the test kit's deprecated names still compile. Each is an alias of a renamed item.

#![allow(deprecated, unused_imports)]

use quorate_testkit::agree::agree;
use quorate_testkit::calm::{LeaderCheck, on_a_calm_machine, with_stable_leader};
use quorate_testkit::etcd_client::{Part::Kv, Story, keep, tell};
use quorate_testkit::etcd_load::{EtcdLoad, EtcdShape};
use quorate_testkit::invariant::holders::{Holders, Standing::Absent};
use quorate_testkit::invariant::logs::{LogSeen, Logs};
use quorate_testkit::invariant::{Verdict, given::Given, rising::Rising, rows, watched::Watched};
use quorate_testkit::judge::keys::{Guarantee, KeysViolation, WatchViolation, judge as _, operations_of};
use quorate_testkit::judge::{Violation, judge, linear::check};
use quorate_testkit::load::{Load, Shape};
use quorate_testkit::netns::{Group, Network, Place::Host, Plan, Whole};
use quorate_testkit::record::keys::{Told::Answered, Watched as _};
use quorate_testkit::record::{Fate::Acknowledged, Shown, Written};
use quorate_testkit::takers::{Seen, Takers};
use quorate_testkit::{Process, certificates::Wanted, crew::Crew, room::Room};

#[test]
fn former_methods_exist() {
    let _ = (Crew::whole, Takers::seen, Load::shown, Process::strike);
    let _ = (EtcdLoad::answered, EtcdLoad::start_over);
    let _ = (Group::says, Group::whole, Network::narrow, Plan::through);
    let _ = (Given::give, Rising::take, rows::ReportedRows::judge);
    let _ = (Watched::<u8>::told, Watched::<u8>::judge);
    Holders::<u8>::default().judge(|_, _| Absent);
    Logs::default().see(LogSeen::default(), |_, _| Vec::new());
}
