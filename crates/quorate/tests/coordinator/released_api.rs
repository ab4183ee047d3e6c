//! Checks that code written against release 0.2.0, with `quorate` as its only dependency, still compiles.
//! None of these functions is called.

#![allow(deprecated)]
#![allow(dead_code, reason = "the functions only have to compile")]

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
