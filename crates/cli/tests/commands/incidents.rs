//! Plants incidents among ordinary clients. The commands of docs/operate/troubleshooting.md must name each culprit.

use std::path::Path;
use std::process::Command;

use futures_util::{StreamExt, stream};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::{self as etcd, request_op, watch_request};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::test_cluster::{TestCluster, WAIT, run, words};

const PAGE: &str = include_str!("../../../../docs/operate/troubleshooting.md");
/// Every password and value.
const SECRET: &str = "hunter2";
const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

struct User {
    address: String,
    token: String,
}

impl User {
    /// Each request has a connection of its own, as from a script.
    fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.address))
            .unwrap()
            .connect_lazy()
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        for (name, value) in [("token", &*self.token), ("traceparent", TRACE)] {
            request.metadata_mut().insert(name, value.parse().unwrap());
        }
        request
    }

    async fn log_in(address: &str, name: &str, password: &str) -> Result<Self, Status> {
        let mut user = Self {
            address: address.to_owned(),
            token: String::new(),
        };
        let login = etcd::AuthenticateRequest {
            name: name.into(),
            password: password.into(),
        };
        user.token = AuthClient::new(user.channel())
            .authenticate(login)
            .await?
            .into_inner()
            .token;
        Ok(user)
    }

    async fn put(&self, prefix: &str, keys: usize, lease: i64) {
        let puts = (0..keys).map(|number| etcd::RequestOp {
            request: Some(request_op::Request::RequestPut(etcd::PutRequest {
                key: format!("{prefix}{number}").into(),
                value: SECRET.repeat(20).into(),
                lease,
                ..Default::default()
            })),
        });
        let txn = etcd::TxnRequest {
            success: puts.collect(),
            ..Default::default()
        };
        KvClient::new(self.channel())
            .txn(self.request(txn))
            .await
            .unwrap();
    }

    async fn watch(&self, count: usize) -> tonic::Streaming<etcd::WatchResponse> {
        let create = etcd::WatchCreateRequest {
            key: "/idle".into(),
            ..Default::default()
        };
        let create = etcd::WatchRequest {
            request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
        };
        let requests = self.request(stream::repeat(create).take(count).chain(stream::pending()));
        let mut responses = WatchClient::new(self.channel())
            .watch(requests)
            .await
            .unwrap()
            .into_inner();
        for _ in 0..count {
            assert!(responses.message().await.unwrap().unwrap().created);
        }
        responses
    }
}

fn logs(cluster: &TestCluster) -> String {
    let processes = cluster.local.processes().iter();
    processes
        .map(|process| std::fs::read_to_string(process.log_path()).unwrap())
        .collect()
}

/// Runs the page's command for `question` as root, and returns its lines.
fn look_up(cluster: &TestCluster, question: &str) -> Vec<String> {
    let row = PAGE
        .lines()
        .find(|line| line.starts_with(&format!("| {question}")))
        .unwrap();
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("all.log"), logs(cluster)).unwrap();
    std::fs::write(directory.path().join("password"), SECRET).unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", &row.split('`').nth(1).unwrap().replace('\\', "")])
        .current_dir(&directory)
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
        .env("QUORATE_SEEDS", cluster.local.seeds().join(","))
        .envs([("QUORATE_USER", "root"), ("QUORATE_PASSWORD_FILE", "password")]);
    let output = run(shell);
    eprintln!("{question}\n{}{}", output.out, output.err);
    output.out.lines().map(str::to_owned).collect()
}

#[track_caller]
fn assert_one_line(lines: &[String], parts: &[&str]) {
    assert!(
        matches!(lines, [line] if parts.iter().all(|part| line.contains(part))),
        "{lines:?}"
    );
}

async fn create_users(cluster: &TestCluster) -> [User; 4] {
    let (names, seeds) = (["root", "ordinary", "lister", "leaker"], cluster.local.seeds());
    let mut auth = AuthClient::new(
        Endpoint::from_shared(format!("http://{}", seeds[0]))
            .unwrap()
            .connect_lazy(),
    );
    for name in names {
        let user = etcd::AuthUserAddRequest {
            name: name.into(),
            password: SECRET.into(),
            ..Default::default()
        };
        auth.user_add(user).await.unwrap();
        auth.user_grant_role(etcd::AuthUserGrantRoleRequest {
            user: name.into(),
            role: "root".into(),
        })
        .await
        .unwrap();
    }
    auth.auth_enable(etcd::AuthEnableRequest {}).await.unwrap();
    let mut users = Vec::new();
    for (name, address) in names.into_iter().zip(seeds.iter().cycle()) {
        users.push(User::log_in(address, name, SECRET).await.unwrap());
    }
    users.try_into().ok().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_manual_name_each_culprit() {
    let cluster = TestCluster::with_flags(3, &["--profile=region"]).await;
    let [root, ordinary, lister, leaker] = create_users(&cluster).await;
    let _watches = (ordinary.watch(2).await, leaker.watch(50).await);
    ordinary.put("/app/settings/", 110, 0).await;
    ordinary.put("/app/jobs/", 120, 0).await;
    for _ in 0..4 {
        ordinary.put("/app/events/", 50, 0).await;
    }
    let lease = ordinary.request(etcd::LeaseGrantRequest { ttl: 5, id: 0xabc });
    LeaseClient::new(ordinary.channel())
        .lease_grant(lease)
        .await
        .unwrap();
    ordinary.put("/app/nodes/", 1, 0xabc).await;
    assert!(User::log_in(&lister.address, "lister", "hunter1").await.is_err());
    // The large value fills the part of the request that the server keeps.
    let put = request_op::Request::RequestPut(etcd::PutRequest {
        key: "/innocent".into(),
        value: SECRET.repeat(200).into(),
        ..Default::default()
    });
    let delete = request_op::Request::RequestDeleteRange(etcd::DeleteRangeRequest {
        key: "/app/jobs/".into(),
        range_end: "/app/jobs0".into(),
        prev_kv: false,
    });
    let mut txn = root.request(etcd::TxnRequest {
        success: [put, delete]
            .map(|request| etcd::RequestOp {
                request: Some(request),
            })
            .into(),
        ..Default::default()
    });
    // The first replica forwards this to the second.
    txn.metadata_mut().insert("quorate-forward", 2.into());
    KvClient::new(root.channel()).txn(txn).await.unwrap();

    for question in ["Which client floods", "Which client keeps listing"] {
        for _ in 0..100 {
            let range = etcd::RangeRequest {
                key: "/app/".into(),
                range_end: "/app0".into(),
                ..Default::default()
            };
            KvClient::new(lister.channel())
                .range(lister.request(range))
                .await
                .unwrap();
        }
        assert_one_line(
            &look_up(&cluster, question)[1..2],
            &["127.0.0.1", "lister", "KV/Range"],
        );
    }
    assert_one_line(
        &look_up(&cluster, "Which client leaks")[1..2],
        &["leaker", " 50 "],
    );
    assert_one_line(
        &look_up(&cluster, "What fills")[1..2],
        &["/app/events/", " 50 ", " 150 "],
    );
    assert_one_line(
        &look_up(&cluster, "Who deleted"),
        &["root", "127.0.0.1:", "/app/jobs/", "deleted=120", TRACE],
    );
    assert_one_line(
        &look_up(&cluster, "Which client has an old"),
        &["name=lister", "127.0.0.1:"],
    );
    assert_eq!(look_up(&cluster, "Who changed a user").len(), 9);
    WAIT.until("the lease expires", async || {
        logs(&cluster).contains("quorate::expiry")
    })
    .await;
    assert_one_line(
        &look_up(&cluster, "Why was this node"),
        &["0000000000000abc", "/app/nodes/0", "TTL"],
    );

    let logs = logs(&cluster);
    assert!(!logs.contains("hunter") && !logs.contains(&root.token));
    assert!(!logs.contains("quorate::audit: write"));
    assert_ne!(cluster.run(&["clients"]).code, Some(0), "it needs root");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_extend_the_log_to_every_write_and_a_replay_logs_nothing() {
    let cluster = TestCluster::with_flags(1, &["--audit-writes", "--slow-request-threshold=0.001ms"]).await;
    cluster.succeeds(&words("pool put shards eu-1 hunter2"));
    cluster.create_collection("books", &[]);
    let process = &cluster.local.processes()[0];
    process.terminate().unwrap();
    process.exited().await;
    process.start().unwrap();
    WAIT.until("the replica is back", async || process.is_ready().await)
        .await;
    let (logs, slow) = (logs(&cluster), look_up(&cluster, "Which request is slow"));
    for subject in ["pool=shards key=eu-1", "name=books"] {
        let writes = logs
            .lines()
            .filter(|line| line.contains("audit: write") && line.contains(subject));
        assert_eq!(writes.count(), 1, "{subject}: {logs}");
    }
    assert!(slow.iter().any(|line| line.contains("waited_ms=")));
    assert!(!logs.contains(SECRET));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_one_of_the_same_name_replaces_is_logged_with_both_clients() {
    let cluster = TestCluster::with_flags(1, &[]).await;
    let mut workers = Vec::new();
    for _ in 0..2 {
        let client = quorate_client::Client::connect(cluster.local.seeds()).unwrap();
        let worker = quorate_client::Worker::pool(&client, "shards", "twin");
        workers.push((worker.start(async |_| Ok(())).await.unwrap(), client));
    }
    WAIT.until("the line is written", async || {
        logs(&cluster).contains("quorate::expiry")
    })
    .await;
    assert_one_line(
        &look_up(&cluster, "Why was this node")[..1],
        &[
            "twin",
            "shards",
            "same name",
            "old_client=127.0.0.1:",
            "new_client=127.0.0.1:",
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_names_the_missing_permission_to_the_client_and_in_the_log() {
    let cluster = TestCluster::with_flags(1, &["--require-permissions"]).await;
    let address = &cluster.local.seeds()[0];
    let mut auth = AuthClient::connect(format!("http://{address}")).await.unwrap();
    let user = etcd::AuthUserAddRequest {
        name: "intern".into(),
        password: SECRET.into(),
        ..Default::default()
    };
    auth.user_add(user).await.unwrap();
    crate::auth::enable_auth(address).await;

    let delete = format!("pool delete shards eu-1 --user intern:{SECRET}");
    let remedy = "etcdctl role grant-permission ROLE readwrite /quorate/pools/shards";
    let denied = cluster.run(&words(&delete));
    assert!(
        denied.code == Some(1) && denied.err.contains(remedy),
        "{}",
        denied.err
    );
    let client = quorate_client::Client::builder(cluster.local.seeds())
        .credentials(quorate_client::Credentials::new("intern", SECRET))
        .connect()
        .unwrap();
    let worker = quorate_client::Worker::pool(&client, "shards", "w");
    assert!(worker.start(async |_| Ok(())).await.is_err());

    for parts in [
        ["DeletePoolItem", "intern", "readwrite /quorate/pools/shards"],
        ["JoinPool", "intern", "read /quorate/pools/shards"],
    ] {
        let is_wanted =
            |line: &str| line.contains("quorate::audit") && parts.iter().all(|part| line.contains(part));
        WAIT.until("the denial is logged", async || {
            logs(&cluster).lines().any(is_wanted)
        })
        .await;
    }
}
