//! Checks that code written against earlier releases, with only our public crates, still compiles.
//! None of these functions is called. tests/api compares the whole API.

#![allow(deprecated)]
#![allow(dead_code, reason = "the functions only have to compile")]

use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};

use quorate::{LogTime, Replica, ResourceChange, Revision, Store};

/// Stands for an argument whose type `quorate` does not export. A program gets it from an earlier read.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

async fn store(store: &dyn Store) -> u64 {
    store.room().await;
    store.facts().boots
}

fn segments(replica: &Replica) {
    let image = replica.read_stale().unwrap().image;
    let segment = image.segment(any(), any()).unwrap();
    let _: LogTime = segment.since;
    let _: bool = segment.is_due(LogTime(0));
    let _ = image.shard_segment(any(), any()).unwrap().place;
}

fn indexes(replica: &Replica) {
    let image = replica.read_stale().unwrap().image;
    let progress = image.index_progress("", "books", "vector").unwrap();
    let _: &String = &progress[0].why;
    let page = image.list_segment_indexes(("", "books", "vector"), &[], any());
    let _: &String = &page.unwrap().items[0].why;
}

fn loads(replica: &Replica) {
    let image = replica.read_stale().unwrap().image;
    let load = image.load(any()).unwrap();
    let _: LogTime = load.since;
    let progress = image.load_progress(&load);
    let _: u64 = progress.all().and(progress.shards).wanted;
    let page = image.list_served_segments(any(), any(), any()).unwrap();
    let _: bool = page.items[0].is_leaving;
    let _: LogTime = image.balance().since;
}

fn workers(replica: &Replica) {
    let image = replica.read_stale().unwrap().image;
    let session = image.session(any()).unwrap();
    let _: bool = session.work_as == Some(session.worker_id());
    let _: bool = image.worker(session.worker_id()).unwrap().takes(any());
    let assignment = image.assignments(session.worker_id()).next().unwrap();
    let _: bool = assignment.release;
    let _: bool = assignment.held_epoch == session.epoch;
    let _: u32 = assignment.held_generation;
}

fn work_items(replica: &Replica) {
    let image = replica.read_stale().unwrap().image;
    let holding = image.holding(any()).unwrap();
    let _ = [holding.holder, holding.next, holding.former];
    let _: [LogTime; 2] = [holding.free_at, holding.stays_until];
    let _: bool = holding.is_free();
    let _: LogTime = image.free_works_after(any(), None).next().unwrap().free_at;
    let _: u64 = image.chores().next().unwrap().part;
}

fn etcd_state(replica: &Replica) {
    let image = replica.read_stale().unwrap().image;
    let leases = image.kv_leases();
    let _: usize = leases.news(&leases).count();
    let _: bool = image.kv_auth().standing(any()).is_some();
}

/// These methods need the import of `ResourceChange`, as the changelog says.
async fn changes(replica: &Replica) {
    let mut watcher = replica.watch(Revision(1)).unwrap();
    let change_set = watcher.next().await.unwrap();
    let change = &change_set.changes[0];
    let _ = (change.kind(), change.resource_before(), change.resource_after());
}

fn names_of_0_2_and_0_3(replica: &Replica) {
    let image = replica.read_stale().unwrap().image;
    let auth = image.kv_auth();
    let _: bool = auth.secret() == auth.signing_key();
    let user = auth.current_user(any()).unwrap();
    let _: [u64; 2] = [user.since, user.tokens_valid_from_revision];
    let pending = &image.pending_members()[0];
    let _: bool = pending.new == pending.expected;
    let state = image.segment(any(), any()).unwrap().state;
    let _: [bool; 2] = [state.is_open(), state.is_unflushed()];
    let kind = image.free_works(any()).next().unwrap().1.kind();
    let _: [bool; 3] = [kind.ends(), kind.is_task(), kind.worker() == kind.worker_kind()];
}

fn roles(replica: &Replica) {
    fn message(_: &(impl prost::Message + Hash)) {}
    let role = replica.read_stale().unwrap().image.role("").unwrap();
    let candidate = &role.candidates[0];
    let _: [u64; 2] = [candidate.eligible_since_ms(), candidate.preempt_after_ms()];
    message(candidate);
    message(role.holder.as_ref().unwrap());
}

async fn keys_of_0_2_and_0_3(replica: &Replica) {
    let change_set = replica.watch(Revision(1)).unwrap().next().await.unwrap();
    let key = &change_set.changes.as_slice()[0].key;
    let _: [bytes::Bytes; 2] = [key.slice(1..), key.to_bytes()];
    let _: &dyn AsRef<[u8]> = key;
}

fn client_of_0_1(client: quorate_client::Client) -> impl UnwindSafe + RefUnwindSafe {
    client
}
