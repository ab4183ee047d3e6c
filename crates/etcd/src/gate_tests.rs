//! Tests of which calls a replica rejects when it loses contact with the leader, so that the client retries
//! elsewhere. The contact degrades from `Good` through `Silent` and `CutOff` to `Lost`.

use std::time::Duration;

use quorate_host::ServedConnection;
use tokio::time::{Instant, sleep};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// The error after which etcd's Go client retries at another replica.
const RETRY: &str = "there is no connection available";

/// Makes a call whose handler takes five seconds. Returns the error or "done", the elapsed milliseconds,
/// whether the handler started, and whether the connection got a GOAWAY. The contact with the leader is in
/// each of `states` for one second, and stays in the last.
async fn call(method: &str, headers: &[&'static str], states: &[ContactState]) -> (String, u128, bool, bool) {
    let (sender, contact) = watch::channel(states[0]);
    let served = ServedConnection::new(None);
    let mut request = http::Request::builder()
        .uri(format!("/etcdserverpb.{method}"))
        .extension(served.connection());
    for header in headers {
        request = request.header(*header, "true");
    }
    let mut has_started = false;
    let handler = |request: http::Request<()>| {
        has_started = true;
        let gate = CutOffGate::of(&tonic::Request::from_http(request));
        let work = async {
            sleep(5 * SECOND).await;
            Ok(())
        };
        async move { gate.run_unless_cut_off(work).await }
    };
    let changes = async {
        for state in &states[1..] {
            sleep(SECOND).await;
            sender.send_replace(*state);
        }
        pending().await
    };
    let began = Instant::now();
    let result = tokio::select! {
        result = intercept(&contact, request.body(()).unwrap(), handler) => result.flatten(),
        () = changes => unreachable!(),
    };
    let elapsed_ms = began.elapsed().as_millis();
    let text = result.map_or_else(|status| status.message().to_owned(), |()| "done".to_owned());
    let got_goaway = timeout(SECOND, served.connection().go_away_requested())
        .await
        .is_ok();
    (text, elapsed_ms, has_started, got_goaway)
}

#[tokio::test(start_paused = true)]
async fn only_calls_that_cannot_have_written_are_rejected() {
    use ContactState::{CutOff, Good, Lost, Silent};
    // The request headers of etcd's Go client.
    const GO: &[&str] = &[GO_CLIENT_HEADER];
    const GO_HASLEADER: &[&str] = &[GO_CLIENT_HEADER, "hasleader"];
    const NO_LEADER: &str = "etcdserver: no leader";
    const STOPPED: &str = "etcdserver: server stopped";
    #[rustfmt::skip]
    let cases: &[(&str, &[&str], &[ContactState], (&str, u128, bool, bool))] = &[
        ("KV/Put", GO, &[Good], ("done", 5_000, true, false)),
        ("KV/Put", GO, &[CutOff], (RETRY, 100, false, true)),
        ("KV/Put", GO, &[Lost], (RETRY, 100, false, true)),
        ("KV/Put", GO_HASLEADER, &[Silent, Good], ("done", 6_000, true, false)),
        ("KV/Put", GO_HASLEADER, &[CutOff], (RETRY, 100, false, true)),
        ("KV/Put", GO_HASLEADER, &[Lost], (NO_LEADER, 0, false, true)),
        ("KV/Put", GO_HASLEADER, &[Good, Lost], ("done", 5_000, true, false)),
        ("KV/Range", GO_HASLEADER, &[CutOff], (RETRY, 100, false, true)),
        ("KV/Range", &["hasleader"], &[Lost], (NO_LEADER, 0, false, true)),
        ("KV/Put", GO, &[Silent, CutOff], (RETRY, 1_100, false, true)),
        ("KV/Put", GO, &[Silent, Good], ("done", 6_000, true, false)),
        ("KV/Put", GO, &[Good, CutOff, Lost], ("done", 5_000, true, false)),
        ("Lease/LeaseGrant", GO, &[Good, CutOff], ("done", 5_000, true, false)),
        ("KV/Put", &[], &[CutOff], ("done", 5_000, true, false)),
        ("KV/Put", &[], &[Lost], ("done", 5_000, true, true)),
        ("KV/Range", GO, &[Good, CutOff], (RETRY, 1_100, true, true)),
        ("Auth/Authenticate", GO, &[Good, CutOff], (RETRY, 1_100, true, true)),
        ("Maintenance/Status", GO, &[Lost], ("done", 5_000, true, false)),
        ("Watch/Watch", GO, &[Good, Silent, CutOff], (RETRY, 2_100, true, true)),
        ("Watch/Watch", GO, &[Lost], (RETRY, 100, true, true)),
        ("Watch/Watch", GO_HASLEADER, &[CutOff], (RETRY, 100, false, true)),
        ("Watch/Watch", GO_HASLEADER, &[Lost], (NO_LEADER, 100, false, true)),
        ("Watch/Watch", &[], &[Good, CutOff, Lost], (STOPPED, 2_000, true, true)),
        ("Watch/Watch", &[], &[Lost], ("done", 5_000, true, true)),
        ("Lease/LeaseKeepAlive", GO_HASLEADER, &[Good, CutOff], (RETRY, 1_100, true, true)),
    ];
    for (method, headers, states, want) in cases {
        let (text, elapsed_ms, has_started, got_goaway) = call(method, headers, states).await;
        let got = (text.as_str(), elapsed_ms, has_started, got_goaway);
        assert_eq!(got, *want, "{method} {headers:?} {states:?}");
    }
}
