//! Tests that the proxy resumes watches on a new replica without losing or repeating events. A watch resumes
//! at the last revision that it has seen, and the proxy drops that revision's repeated events.

use quorate_api::mvccpb::{Event, KeyValue};

use super::*;

const PROGRESS: RequestUnion = RequestUnion::ProgressRequest(WatchProgressRequest {});

fn response(watch_id: i64, revision: i64) -> WatchResponse {
    let header = ResponseHeader {
        revision,
        ..ResponseHeader::default()
    };
    WatchResponse {
        header: Some(header),
        watch_id,
        ..WatchResponse::default()
    }
}

fn created(watch_id: i64, revision: i64) -> WatchResponse {
    WatchResponse {
        created: true,
        ..response(watch_id, revision)
    }
}

fn cancelled(watch_id: i64, compact_revision: i64) -> WatchResponse {
    WatchResponse {
        canceled: true,
        compact_revision,
        ..response(watch_id, 0)
    }
}

fn events(revisions: &[i64], fragment: bool) -> WatchResponse {
    let event = |&mod_revision| Event {
        kv: Some(KeyValue {
            mod_revision,
            ..KeyValue::default()
        }),
        ..Event::default()
    };
    WatchResponse {
        events: revisions.iter().map(event).collect(),
        fragment,
        ..response(0, 99)
    }
}

fn create(watch_id: i64, start_revision: i64) -> RequestUnion {
    RequestUnion::CreateRequest(WatchCreateRequest {
        watch_id,
        start_revision,
        ..WatchCreateRequest::default()
    })
}

fn delivered(watches: &mut WatchTracker, response: WatchResponse) -> Vec<WatchResponse> {
    match watches.on_response(response).unwrap() {
        WatchAction::Deliver(responses) => responses,
        WatchAction::Reopen => panic!("the stream is reopened"),
    }
}

/// One watch, created at revision 5.
fn single_watch(start_revision: i64) -> WatchTracker {
    let mut watches = WatchTracker::default();
    watches.on_request(create(0, start_revision));
    assert_eq!(delivered(&mut watches, created(0, 5)), [created(0, 5)]);
    watches.requests_to_send.clear();
    watches
}

fn resume_at(watches: &mut WatchTracker, revision: i64) {
    watches.resume();
    assert_eq!(
        std::mem::take(&mut watches.requests_to_send),
        [create(0, revision), PROGRESS]
    );
    assert_eq!(delivered(watches, created(0, 99)), []);
}

#[test]
fn a_watch_resumes_without_a_gap_or_a_duplicate() {
    resume_at(&mut single_watch(3), 3);
    resume_at(&mut single_watch(50), 50);
    let mut watches = single_watch(0);
    resume_at(&mut watches, 5);
    assert_eq!(
        delivered(&mut watches, events(&[5, 6, 7], false)),
        [events(&[6, 7], false)]
    );
    resume_at(&mut watches, 7);
    assert_eq!(delivered(&mut watches, events(&[7], false)), []);
    assert_eq!(delivered(&mut watches, response(ALL_WATCHES, 20)), []);
    resume_at(&mut watches, 20);
}

#[test]
fn a_switch_between_fragments_delivers_the_revision_once() {
    let mut watches = single_watch(0);
    assert_eq!(delivered(&mut watches, events(&[6, 6], true)), []);
    resume_at(&mut watches, 5);
    assert_eq!(delivered(&mut watches, events(&[6], true)), []);
    let whole = [events(&[6], true), events(&[6, 6], false)];
    assert_eq!(delivered(&mut watches, events(&[6, 6], false)), whole);
}

#[test]
fn a_compaction_cancels_a_resumed_watch_only_if_it_removed_an_undelivered_revision() {
    let mut watches = single_watch(0);
    resume_at(&mut watches, 5);
    assert_eq!(watches.on_response(cancelled(0, 6)).unwrap(), WatchAction::Reopen);
    resume_at(&mut watches, 6);
    assert_eq!(delivered(&mut watches, cancelled(0, 7)), [cancelled(0, 7)]);
    watches.resume();
    assert_eq!(watches.requests_to_send, []);
}

#[test]
fn watch_ids_and_pending_requests_survive_a_replica_switch() {
    let mut watches = single_watch(0);
    watches.on_request(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 }));
    assert!(!watches.accepts_request());
    assert_eq!(delivered(&mut watches, cancelled(0, 0)), [cancelled(0, 0)]);
    watches.on_request(create(0, 0));
    watches.resume();
    assert_eq!(watches.requests_to_send, [create(1, 0)]);
    assert_eq!(delivered(&mut watches, created(1, 8)), [created(1, 8)]);
    assert!(watches.accepts_request());
}

#[test]
fn the_client_gets_only_the_progress_that_it_asked_for() {
    let mut watches = single_watch(0);
    watches.ask_for_progress();
    watches.on_request(PROGRESS);
    assert_eq!(delivered(&mut watches, response(ALL_WATCHES, 6)), []);
    assert_eq!(watches.requests_to_send, [PROGRESS, PROGRESS]);
    resume_at(&mut watches, 6);
    assert_eq!(delivered(&mut watches, progress(7, 0)), [progress(7, 0)]);
}

#[test]
fn a_watch_whose_resumption_is_denied_ends_the_stream_so_that_the_client_retries() {
    let mut watches = single_watch(0);
    watches.resume();
    let denied = WatchResponse {
        canceled: true,
        ..created(-1, 5)
    };
    assert_eq!(
        watches.on_response(denied).unwrap_err().code(),
        tonic::Code::Unavailable
    );
}

fn progress(revision: i64, oldest_start: i64) -> WatchResponse {
    WatchResponse {
        compact_revision: oldest_start,
        ..response(ALL_WATCHES, revision)
    }
}

#[test]
fn a_stream_ends_with_progress_only_for_a_watch_that_could_not_resume() {
    let withheld = |watches: &WatchTracker| watches.withheld_progress().collect::<Vec<_>>();
    let mut watches = single_watch(0);
    for notification in [progress(5, 0), progress(7, 0), progress(8, 5)] {
        assert_eq!(delivered(&mut watches, notification), []);
        assert_eq!(withheld(&watches), []);
    }
    for notification in [progress(8, 6), response(0, 9), progress(9, 0)] {
        assert_eq!(delivered(&mut watches, notification), []);
    }
    assert_eq!(withheld(&watches), [response(0, 9)]);
    assert_eq!(delivered(&mut watches, events(&[10], false)).len(), 1);
    assert_eq!(withheld(&watches), []);
    assert_eq!(delivered(&mut watches, progress(20, 11)), []);
    assert_eq!(withheld(&watches), []);
    assert_eq!(delivered(&mut watches, progress(20, 12)), []);
    assert_eq!(withheld(&watches), [response(0, 20)]);

    // Requested progress does not show the compaction, and lets the watch resume.
    watches.on_request(PROGRESS);
    assert_eq!(delivered(&mut watches, progress(20, 12)), [progress(20, 0)]);
    assert_eq!(withheld(&watches), []);
}
