//! Runs fixed sequences of `etcd-client` calls, and records each call and its response in a transcript.

use std::fmt::Debug;
use std::time::Duration;

use etcd_client::{
    AlarmAction, AlarmType, Client, CompactionOptions, Compare, CompareOp, DeleteOptions, Error, GetOptions,
    LeaderKey, LeaseGrantOptions, LeaseTimeToLiveOptions, LockOptions, Permission, ProclaimOptions,
    PutOptions, ResignOptions, RoleRevokePermissionOptions, SortOrder, SortTarget, Txn, TxnOp,
    UserAddOptions, WatchFilterType, WatchOptions, WatchStream,
};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::scenario::{Scenario, Transcript};

/// No call should take this long. One that hangs is recorded as "no response".
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run_scenario(scenario: Scenario, endpoints: &[String]) -> Result<Transcript, String> {
    let connecting = timeout(CALL_TIMEOUT, Client::connect(endpoints, None)).await;
    let client = match connecting {
        Ok(Ok(client)) => client,
        Ok(Err(error)) => return Err(error.to_string()),
        Err(_) => return Err(format!("no connection within {} s", CALL_TIMEOUT.as_secs())),
    };
    let mut recorder = Recorder {
        client,
        transcript: Transcript::new(),
    };
    match scenario {
        Scenario::Kv => recorder.keys().await,
        Scenario::Lease => recorder.leases().await,
        Scenario::Watch => recorder.watches().await,
        Scenario::Cluster => recorder.members().await,
        Scenario::Lock => recorder.locks().await,
        Scenario::Auth => recorder.users().await,
    }
    Ok(recorder.transcript)
}

struct Recorder {
    client: Client,
    transcript: Transcript,
}

type CallResult<T> = Result<Result<T, Error>, Elapsed>;

/// Makes a call and records the result under the call's source text.
macro_rules! call {
    ($recorder:ident, $($call:tt)+) => {{
        let response = timeout(CALL_TIMEOUT, $recorder.client.$($call)+).await;
        $recorder.record(stringify!($($call)+), &response)
    }};
}

/// Like `call!`, for a call that opens a stream. Returns the stream.
macro_rules! open {
    ($recorder:ident, $($call:tt)+) => {{
        let response = timeout(CALL_TIMEOUT, $recorder.client.$($call)+).await;
        let (recorded, opened) = match response {
            Ok(Ok(stream)) => (Ok(Ok("a stream")), Some(stream)),
            Ok(Err(error)) => (Ok(Err(error)), None),
            Err(elapsed) => (Err(elapsed), None),
        };
        $recorder.record(stringify!($($call)+), &recorded);
        opened
    }};
}

impl Recorder {
    fn record<T: Debug>(&mut self, call: &str, response: &CallResult<T>) {
        let formatted = match response {
            Ok(Ok(response)) => format!("{response:?}"),
            Ok(Err(Error::GRpcStatus(status))) => format!("{:?}: {}", status.code(), status.message()),
            Ok(Err(error)) => format!("{error:?}"),
            Err(_) => "no response".to_owned(),
        };
        let words: Vec<&str> = call.split_whitespace().collect();
        self.transcript.push((words.join(" "), formatted));
    }

    async fn keys(&mut self) {
        call!(self, put("a", "1", None));
        call!(self, put("a", "2", Some(PutOptions::new().with_prev_key())));
        call!(self, put("a", "", Some(PutOptions::new().with_ignore_value())));
        call!(self, put("none", "", Some(PutOptions::new().with_ignore_value())));
        call!(
            self,
            put("none", "x", Some(PutOptions::new().with_ignore_lease()))
        );
        call!(self, put("a", "x", Some(PutOptions::new().with_ignore_value())));
        call!(self, put("a", "x", Some(PutOptions::new().with_lease(404))));
        call!(self, put("", "x", None));
        for (key, value) in [("k1", "c"), ("k2", "a"), ("k3", "b"), ("l", "z")] {
            call!(self, put(key, value, None));
        }
        let prefix = || GetOptions::new().with_prefix();
        call!(self, get("a", None));
        call!(self, get("none", None));
        call!(self, get("", None));
        call!(self, get("k", Some(prefix())));
        call!(self, get("k", Some(prefix().with_keys_only())));
        call!(self, get("k", Some(prefix().with_count_only())));
        call!(self, get("k", Some(prefix().with_limit(2))));
        call!(
            self,
            get(
                "k",
                Some(prefix().with_sort(SortTarget::Value, SortOrder::Descend))
            )
        );
        call!(
            self,
            get(
                "k",
                Some(
                    prefix()
                        .with_sort(SortTarget::Mod, SortOrder::Descend)
                        .with_limit(1)
                )
            )
        );
        call!(self, get("k", Some(prefix().with_min_mod_revision(7))));
        call!(self, get("k", Some(prefix().with_max_create_revision(6))));
        call!(self, get("k2", Some(GetOptions::new().with_from_key())));
        call!(self, get("", Some(GetOptions::new().with_all_keys())));
        call!(
            self,
            get("a", Some(GetOptions::new().with_range("l").with_revision(2)))
        );
        call!(self, get("a", Some(GetOptions::new().with_revision(99))));
        call!(
            self,
            txn(Txn::new()
                .when([
                    Compare::value("a", CompareOp::Equal, "2"),
                    Compare::version("none", CompareOp::Equal, 0)
                ])
                .and_then([
                    TxnOp::put("a", "3", None),
                    TxnOp::get("k", Some(GetOptions::new().with_prefix()))
                ])
                .or_else([TxnOp::get("a", None)]))
        );
        call!(
            self,
            txn(Txn::new()
                .when([Compare::mod_revision("k", CompareOp::Greater, 7).with_prefix()])
                .and_then([TxnOp::put("never", "", None)])
                .or_else([
                    TxnOp::delete("k1", Some(DeleteOptions::new().with_prev_key())),
                    TxnOp::get("l", None)
                ]))
        );
        call!(
            self,
            txn(Txn::new().and_then([TxnOp::txn(
                Txn::new()
                    .when([Compare::create_revision("a", CompareOp::Less, 3)])
                    .and_then([TxnOp::put("n", "1", None)])
            )]))
        );
        call!(
            self,
            txn(Txn::new().and_then([TxnOp::put("d", "1", None), TxnOp::put("d", "2", None)]))
        );
        call!(self, txn(Txn::new()));
        call!(self, delete("k2", Some(DeleteOptions::new().with_prev_key())));
        call!(self, delete("none", None));
        call!(self, delete("k", Some(DeleteOptions::new().with_prefix())));
        call!(self, compact(5, None));
        call!(self, compact(5, None));
        call!(self, compact(99, None));
        call!(self, compact(6, Some(CompactionOptions::new().with_physical())));
        call!(self, get("a", Some(GetOptions::new().with_revision(4))));
        call!(
            self,
            get("k", Some(GetOptions::new().with_prefix().with_revision(7)))
        );
        call!(self, delete("", Some(DeleteOptions::new().with_all_keys())));
    }

    async fn leases(&mut self) {
        call!(self, leases());
        call!(self, lease_grant(60, Some(LeaseGrantOptions::new().with_id(11))));
        call!(self, lease_grant(60, Some(LeaseGrantOptions::new().with_id(11))));
        call!(
            self,
            lease_grant(9_000_000_001, Some(LeaseGrantOptions::new().with_id(12)))
        );
        call!(self, put("a", "1", Some(PutOptions::new().with_lease(11))));
        call!(self, put("b", "1", Some(PutOptions::new().with_lease(11))));
        call!(
            self,
            lease_time_to_live(404, Some(LeaseTimeToLiveOptions::new().with_keys()))
        );
        call!(self, leases());
        if let Some((mut sender, mut responses)) = open!(self, lease_keep_alive(11)) {
            let renewed = timeout(CALL_TIMEOUT, sender.keep_alive()).await;
            self.record("keep_alive()", &renewed);
            let response = timeout(CALL_TIMEOUT, responses.message()).await;
            self.record("message()", &response);
        }
        open!(self, lease_keep_alive(404));
        call!(
            self,
            txn(Txn::new()
                .when([Compare::lease("a", CompareOp::Equal, 11)])
                .and_then([TxnOp::get("a", None)]))
        );
        call!(self, lease_revoke(11));
        call!(self, lease_revoke(11));
        call!(self, get("", Some(GetOptions::new().with_all_keys())));
        call!(self, leases());
    }

    async fn watches(&mut self) {
        call!(self, put("a", "1", None));
        call!(self, put("a", "2", None));
        call!(self, delete("a", None));
        let from_the_start = || WatchOptions::new().with_start_revision(2).with_prev_key();
        if let Some(mut watch) = open!(self, watch("a", Some(from_the_start()))) {
            self.events(&mut watch, 3).await;
            call!(self, put("a", "3", None));
            self.events(&mut watch, 1).await;
        }
        let filtered = || {
            WatchOptions::new()
                .with_prefix()
                .with_filters([WatchFilterType::NoPut])
        };
        if let Some(mut watch) = open!(self, watch("p", Some(filtered()))) {
            call!(self, put("p1", "1", None));
            call!(self, delete("p", Some(DeleteOptions::new().with_prefix())));
            self.events(&mut watch, 1).await;
        }
        call!(self, compact(5, None));
        if let Some(mut watch) = open!(self, watch("a", Some(from_the_start()))) {
            for what in ["created", "canceled"] {
                self.message(&mut watch, what).await;
            }
        }
        let named = || {
            WatchOptions::new()
                .with_watch_id(7)
                .with_fragment()
                .with_progress_notify()
        };
        if let Some(mut watch) = open!(self, watch("q", Some(named()))) {
            self.message(&mut watch, "created").await;
            call!(self, put("q", "1", None));
            self.events(&mut watch, 1).await;
            let sent = timeout(CALL_TIMEOUT, watch.request_progress()).await;
            self.record("request_progress()", &sent);
            self.message(&mut watch, "progress").await;
            let sent = timeout(CALL_TIMEOUT, watch.cancel(7)).await;
            self.record("cancel(7)", &sent);
            self.message(&mut watch, "canceled").await;
        }
    }

    async fn message(&mut self, watch: &mut WatchStream, what: &str) {
        let message = timeout(CALL_TIMEOUT, watch.message()).await;
        self.record(what, &message);
    }

    /// Records `count` events, regardless of how they are grouped into responses.
    async fn events(&mut self, watch: &mut WatchStream, count: usize) {
        let mut left = count;
        while left > 0 {
            match timeout(CALL_TIMEOUT, watch.message()).await {
                Ok(Ok(Some(response))) => {
                    for event in response.events() {
                        self.transcript.push(("event".to_owned(), format!("{event:?}")));
                    }
                    left = left.saturating_sub(response.events().len());
                }
                ended => {
                    self.record("message()", &ended);
                    break;
                }
            }
        }
    }

    async fn users(&mut self) {
        call!(self, auth_enable());
        for (name, password) in [("root", "secret"), ("one", "uno")] {
            call!(self, user_add(name, password, None));
        }
        call!(self, user_add("one", "uno", None));
        let no_password = || UserAddOptions::new().with_no_pwd();
        call!(self, user_add("bare", "", Some(no_password())));
        call!(self, user_grant_role("root", "root"));
        for role in ["root", "r"] {
            call!(self, role_add(role));
        }
        call!(
            self,
            role_grant_permission("r", Permission::read("a").with_prefix())
        );
        call!(
            self,
            role_grant_permission("r", Permission::write("b").with_from_key())
        );
        call!(
            self,
            role_grant_permission("none", Permission::read_write("").with_all_keys())
        );
        call!(self, user_grant_role("one", "r"));
        call!(self, role_get("r"));
        call!(self, role_get("root"));
        call!(self, user_get("one"));
        call!(self, role_list());
        call!(self, user_list());
        call!(self, put("a", "1", None));
        call!(self, auth_enable());
        call!(self, get("a", None));
        call!(self, update_user(Some(("root".to_owned(), "wrong".to_owned()))));
        call!(self, update_user(Some(("one".to_owned(), "uno".to_owned()))));
        call!(self, get("a", None));
        call!(self, get("b", None));
        call!(self, put("a", "2", None));
        call!(self, put("b", "2", None));
        call!(self, put("b", "3", Some(PutOptions::new().with_prev_key())));
        call!(self, txn(Txn::new().and_then([TxnOp::put("a", "3", None)])));
        call!(self, user_list());
        call!(self, user_get("one"));
        open!(self, watch("a1", None));
        call!(self, update_user(Some(("root".to_owned(), "secret".to_owned()))));
        call!(self, get("", Some(GetOptions::new().with_all_keys())));
        call!(
            self,
            role_revoke_permission("r", "a", Some(RoleRevokePermissionOptions::new().with_prefix()))
        );
        call!(self, role_revoke_permission("r", "a", None));
        call!(self, user_change_password("one", "eins"));
        call!(self, user_revoke_role("one", "r"));
        call!(self, user_delete("one"));
        call!(self, role_delete("r"));
        call!(self, user_delete("root"));
        call!(self, auth_disable());
    }

    async fn locks(&mut self) {
        for lease in [21, 22] {
            call!(
                self,
                lease_grant(600, Some(LeaseGrantOptions::new().with_id(lease)))
            );
        }
        let with = |lease| Some(LockOptions::new().with_lease(lease));
        call!(self, lock("l", with(21)));
        // A repeated call rewrites a key that is still unmodified, which etcd does not.
        call!(self, put("l/15", "", Some(PutOptions::new().with_lease(21))));
        call!(self, lock("l", with(21)));
        // The second lock request waits for the first. Lock keys end with the lease id in hex: 21 is `l/15`.
        let mut other = self.client.clone();
        let waiter = tokio::spawn(async move { timeout(CALL_TIMEOUT, other.lock("l", with(22))).await });
        while !self.key_exists("l/16").await {}
        call!(self, unlock("l/15"));
        if let Ok(locked) = waiter.await {
            self.record("the second lock", &locked);
        }
        call!(self, unlock("l/16"));
        call!(self, unlock(""));
        call!(self, lock("l", with(404)));

        call!(self, leader("e"));
        call!(self, campaign("e", "a", 21));
        call!(self, leader("e"));
        let key = || {
            let key = LeaderKey::new().with_name("e").with_key("e/15");
            key.with_rev(7).with_lease(21)
        };
        let Some(mut observed) = open!(self, observe("e")) else {
            return;
        };
        let response = timeout(CALL_TIMEOUT, observed.message()).await;
        self.record("observed", &response);
        let by = |key| Some(ProclaimOptions::new().with_leader(key));
        call!(self, proclaim("b", by(key())));
        let response = timeout(CALL_TIMEOUT, observed.message()).await;
        self.record("observed", &response);
        call!(self, proclaim("c", by(key().with_rev(6))));
        call!(self, resign(Some(ResignOptions::new().with_leader(key()))));
        call!(self, resign(Some(ResignOptions::new().with_leader(key()))));
        call!(self, proclaim("d", by(key())));
        call!(self, leader("e"));
    }

    async fn key_exists(&mut self, key: &str) -> bool {
        let read = timeout(CALL_TIMEOUT, self.client.get(key, None)).await;
        !matches!(read, Ok(Ok(read)) if read.count() == 0)
    }

    async fn members(&mut self) {
        call!(self, alarm(AlarmAction::Get, AlarmType::None, None));
        call!(self, member_remove(404));
        call!(self, member_promote(404));
        call!(self, member_update(404, vec!["http://127.0.0.1:1".to_owned()]));
        call!(self, member_add(["nonsense"], None));
        call!(self, hash_kv(404));
        call!(self, defragment());
        // Nothing was written, so no member can be behind.
        call!(self, get("a", Some(GetOptions::new().with_serializable())));
    }
}
