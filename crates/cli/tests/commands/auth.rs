//! Tests of `quorate` commands against a cluster with authentication enabled.

use std::time::Duration;

use quorate_api::authpb::{Permission, permission};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest,
};
use tokio::time::{sleep, timeout};

use crate::test_cluster::{TIMEOUT, TestCluster, run, run_quorate, words};

pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef";

pub(crate) async fn enable_auth(address: &str) {
    let address = format!("http://{address}");
    let mut auth = AuthClient::connect(address).await.unwrap();
    let add = AuthUserAddRequest {
        name: "root".to_owned(),
        password: "se:cret".to_owned(),
        ..AuthUserAddRequest::default()
    };
    auth.user_add(add).await.unwrap();
    let grant = AuthUserGrantRoleRequest {
        user: "root".to_owned(),
        role: "root".to_owned(),
    };
    auth.user_grant_role(grant).await.unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_needs_the_root_password_from_a_flag_a_variable_or_a_file() {
    let cluster = TestCluster::start(1).await;
    enable_auth(&cluster.local.seeds()[0]).await;
    let directory = tempfile::tempdir().unwrap();
    let (backup, file) = (directory.path().join("b.snap"), directory.path().join("password"));
    std::fs::write(&file, "se:cret\r\n").unwrap();
    let file = file.to_str().unwrap();
    let save = ["snapshot", "save", backup.to_str().unwrap(), "--force"];

    let failures: [(&[&str], i32, &str); 4] = [
        (
            &[],
            1,
            "needs a login; give the cluster's secret with --secret-file",
        ),
        (&["--user", "root:guess"], 1, "wrong user name or password"),
        (&["--user", "root"], 2, "--user: no password"),
        (&["--password-file", file], 2, "--password-file needs --user"),
    ];
    for (flags, code, want) in failures {
        let arguments = [&save[..], flags].concat();
        let output = cluster.run(&arguments);
        output.assert_failed(code, &arguments);
        assert!(output.err.contains(want) && !backup.exists(), "{output:?}");
    }

    cluster.succeeds(&[&save[..], &["--user", "root:se:cret"][..]].concat());
    cluster.succeeds(&[&save[..], &["--user", "root", "--password-file", file][..]].concat());
    let mut command = cluster.command(&save);
    command.env("QUORATE_USER", "root:se:cret");
    let output = run(command);
    assert_eq!((output.code, output.err.as_str()), (Some(0), ""));
    assert!(backup.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_and_the_log_warn_if_login_or_tls_is_not_required() {
    let cluster = TestCluster::with_flags(1, &["--require-login=false"]).await;
    assert!(!cluster.succeeds(&["status"]).contains("authentication is on"));
    enable_auth(&cluster.local.seeds()[0]).await;
    let warns = |text: &str| text.contains("require_login") && text.contains("tls_cert");
    let status = cluster.json(&["status"]).to_string();
    assert!(warns(&status), "{status}");
    let log = cluster.local.processes()[0].log_path();
    let logged = async {
        while !warns(&std::fs::read_to_string(&log).unwrap()) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, logged).await.expect("both warnings are logged");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_waits_until_root_runs_the_logged_member_add_command() {
    let mut cluster = TestCluster::start(1).await;
    enable_auth(&cluster.local.seeds()[0]).await;
    let log = cluster.local.add().unwrap().log_path();
    let logged = async {
        loop {
            let text = std::fs::read_to_string(&log).unwrap();
            if let Some((_, rest)) = text.split_once("run `quorate ")
                && let Some((command, _)) = rest.split_once('`')
            {
                return command.replace("--user root", "--user root:se:cret");
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let command = timeout(TIMEOUT, logged).await.expect("the command is logged");
    assert!(cluster.fails(&["member", "add", "b"]).contains("needs a login"));
    assert!(!cluster.succeeds(&["member", "list"]).contains("learner"));
    let added = cluster.run(&command.split(' ').collect::<Vec<_>>());
    assert!(
        added.code == Some(0) && added.out.contains("learner"),
        "{added:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn root_lists_and_removes_a_member_that_has_not_started() {
    let cluster = TestCluster::start(1).await;
    enable_auth(&cluster.local.seeds()[0]).await;
    let client = quorate_client::Client::builder(cluster.local.seeds())
        .credentials(quorate_client::Credentials::new("root", "se:cret"))
        .deadline(TIMEOUT)
        .connect()
        .unwrap();
    let member = quorate_client::v1::AddPendingMemberRequest {
        name: "b".to_owned(),
        peer_address: String::new(),
    };
    client.cluster().add_pending_member(member).await.unwrap();
    let as_root = |arguments: &[&str]| cluster.succeeds(&[arguments, &["--user", "root:se:cret"]].concat());
    assert!(as_root(&["member", "list"]).contains("unstarted"));
    assert!(!cluster.succeeds(&["member", "list"]).contains("unstarted"));
    as_root(&["member", "remove", "b"]);
    assert_eq!(client.cluster().pending_members().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn anyone_can_find_the_leader_while_permissions_are_required() {
    let cluster = TestCluster::start(1).await;
    let address = &cluster.local.seeds()[0];
    let add = AuthUserAddRequest {
        name: "worker".to_owned(),
        password: "word".to_owned(),
        ..AuthUserAddRequest::default()
    };
    let mut auth = AuthClient::connect(format!("http://{address}")).await.unwrap();
    auth.user_add(add).await.unwrap();
    enable_auth(address).await;
    let shown = cluster.succeeds(&["leader", "show", "--user", "worker:word"]);
    assert!(shown.contains(address), "{shown}");
    assert_eq!(cluster.succeeds(&["leader", "show"]), shown);
    let error = cluster.fails(&["leader", "show", "--user", "worker:guess"]);
    assert!(error.contains("wrong user name or password"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_logs_in_with_the_secret_unless_it_has_a_user() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, SECRET).unwrap();
    let secret = ["--secret-file", file.path().to_str().unwrap()];
    let cluster = TestCluster::with_flags(1, &secret).await;
    let put = |flags: &[&'static str]| [&words("pool put p k text --weight 1"), flags].concat();
    assert!(cluster.fails(&put(&[])).contains("needs a login"));
    cluster.succeeds(&[&put(&[])[..], &secret].concat());
    for (name, value) in [("QUORATE_SECRET", SECRET), ("QUORATE_SECRET_FILE", secret[1])] {
        let mut command = cluster.command(&put(&[]));
        command.env(name, value);
        assert_eq!(run(command).code, Some(0), "{name}");
    }

    let mut command = cluster.command(&put(&[]));
    command.env("QUORATE_SECRET", SECRET.repeat(2));
    let error = run(command).err;
    assert!(error.contains("the secret is wrong"), "{error}");

    let login = |name| run_quorate(&[&["secret", "login", name][..], &secret].concat()).out;
    let (worker, operator) = (login("worker"), login("operator"));
    cluster.succeeds(&[&put(&[])[..], &["--user", operator.trim_end()]].concat());
    let error = cluster.fails(&[&put(&[])[..], &secret, &["--user", worker.trim_end()]].concat());
    assert!(error.contains("only a worker's rights"), "{error}");
    let leader = cluster.succeeds(&words("leader show"));
    for user in [&worker, &operator, &login("viewer")] {
        assert_eq!(
            cluster.succeeds(&["leader", "show", "--user", user.trim_end()]),
            leader
        );
    }
    let password = run_quorate(&[&words("secret password worker")[..], &secret].concat()).out;
    assert_eq!(format!("quorate-worker:{password}"), worker);
    for (name, password, want) in [
        ("worker", password.trim_end(), "would travel in the clear"),
        ("Quorate_worker", password.trim_end(), "would travel in the clear"),
        ("worker", "a stored user's", "wrong user name or password"),
        ("billing", password.trim_end(), "wrong user name or password"),
    ] {
        let error = run(cluster.command(&["status", "--user", &format!("{name}:{password}")])).err;
        assert!(error.contains(want), "{name}: {error}");
    }
    run_quorate(&words("secret login worker")).assert_failed(2, &[]);
    let status = cluster.succeeds(&[&["status"][..], &secret].concat());
    assert!(status.contains("\nsecrets  all replicas: only "), "{status}");
}

#[test]
fn a_secret_or_password_that_is_redirected_into_a_file_is_private() {
    use std::os::unix::fs::PermissionsExt;

    for line in [
        "secret create -",
        "secret password worker",
        "secret login operator",
    ] {
        let file = tempfile::tempfile().unwrap();
        file.set_permissions(PermissionsExt::from_mode(0o644)).unwrap();
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
        command
            .args(words(line))
            .env_clear()
            .env("QUORATE_SECRET", SECRET);
        assert!(
            command
                .stdout(file.try_clone().unwrap())
                .status()
                .unwrap()
                .success()
        );
        assert_eq!(
            file.metadata().unwrap().permissions().mode() & 0o777,
            0o600,
            "{line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_may_only_write_fails_before_a_change_whose_result_it_must_read() {
    let cluster = TestCluster::start(1).await;
    let address = &cluster.local.seeds()[0];
    let mut auth = AuthClient::connect(format!("http://{address}")).await.unwrap();
    let name = || "writer".to_owned();
    let add = AuthUserAddRequest {
        name: name(),
        password: name(),
        ..AuthUserAddRequest::default()
    };
    auth.user_add(add).await.unwrap();
    auth.role_add(AuthRoleAddRequest { name: name() }).await.unwrap();
    let perm = Some(Permission {
        perm_type: permission::Type::Write.into(),
        key: "/quorate/".into(),
        range_end: "/quorate0".into(),
    });
    auth.role_grant_permission(AuthRoleGrantPermissionRequest { name: name(), perm })
        .await
        .unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest {
        user: name(),
        role: name(),
    })
    .await
    .unwrap();
    enable_auth(address).await;

    let state = || cluster.succeeds(&words("balance status --user root:se:cret"));
    let before = state();
    // The last three name nothing that exists, so their change would fail with another error.
    for line in [
        "balance pause",
        "segment flush --all",
        "pool drain p w --wait",
        "workers drain w --wait",
        "load c --wait",
    ] {
        let error = cluster.fails(&words(&format!("{line} --user writer:writer")));
        assert!(error.contains("grant-permission ROLE read "), "{line}: {error}");
    }
    assert_eq!(state(), before);

    // These changes read nothing, and keep what they do not name.
    for line in [
        "pool put p k",
        "pool put p k --weight 3",
        "pool put p k text",
        "pool policy p --standbys 1",
        "pool policy p --move-budget-percent 50",
    ] {
        let output = cluster.run(&words(&format!("{line} --user writer:writer")));
        let notes_denial = output.err.contains("cannot show the new policy");
        assert_eq!(
            (output.code, notes_denial),
            (Some(0), line.contains("policy")),
            "{output:?}"
        );
    }
    let read = |line: &str| cluster.json(&words(&format!("{line} --user root:se:cret")));
    let (item, policy) = (read("pool items p"), read("pool policy p"));
    assert_eq!(item["payload"], "text");
    assert_eq!(item["weight"], 3);
    assert_eq!(policy["standbys"], 1);
    assert_eq!(policy["move_budget_percent"], 50);
    let error = cluster.fails(&words("pool policy p --user writer:writer"));
    assert!(error.contains("grant-permission ROLE read "), "{error}");
}
