//! What a handler learns about its caller, and what a reader without a login learns about rows.

use quorate::{Builder, Caller, Table};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, AuthenticateRequest,
};
use quorate_client::{Client, Credentials, Error};
use quorate_tls::Secrets;
use tempfile::NamedTempFile;
use tokio::time::timeout;
use tonic::{Code, Request, Response, Streaming};

use crate::cluster::{Cluster, LONG, NUMBERS, write};
use crate::echo::{self, Echo};

/// With the users `root` and `ann`, whose passwords are their names.
pub(crate) async fn enable_auth(cluster: &Cluster) {
    let mut auth = AuthClient::new(cluster.channel(0));
    for name in ["root", "ann"] {
        let user = AuthUserAddRequest {
            name: name.into(),
            password: name.into(),
            ..Default::default()
        };
        auth.user_add(user).await.unwrap();
    }
    let grant = AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    };
    auth.user_grant_role(grant).await.unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
}

fn secret_file() -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "0123456789abcdef0123456789abcdef").unwrap();
    file
}

/// Returns a cluster with a secret, whose service responds with its caller's name.
async fn start_closed(secret: &NamedTempFile, add: fn(Builder, Echo) -> Builder) -> Cluster {
    let service = echo::service_of_requests(async |request| {
        Ok(Response::new(format!("{:?}", Caller::of(&request)?.user)))
    });
    Cluster::start(3, |_, builder| {
        add(builder, service.clone()).secret_file(secret.path())
    })
    .await
}

fn built_in_client(cluster: &Cluster, secret: &NamedTempFile, name: &str) -> Client {
    let password = Secrets::read(secret.path()).unwrap().first().password(name);
    let builder = Client::builder(cluster.seeds.clone()).deadline(LONG);
    builder
        .credentials(Credentials::new(name, password))
        .connect()
        .unwrap()
}

#[tokio::test]
async fn in_a_closed_cluster_the_programs_service_needs_a_login_and_sees_it() {
    let secret = secret_file();
    let cluster = start_closed(&secret, Builder::leader_service).await;
    assert_eq!(cluster.call("").await.unwrap_err().code(), Code::Unauthenticated);
    for number in 0..3 {
        let denial = echo::call(cluster.channel(number), String::new()).await;
        assert_eq!(denial.unwrap_err().code(), Code::Unauthenticated);
    }
    for name in ["quorate-operator", "quorate-worker"] {
        let client = built_in_client(&cluster, &secret, name);
        let response = echo::call(client.leader_channel(), String::new()).await;
        assert_eq!(response.unwrap(), format!("Some({name:?})"));
    }
    let viewer = built_in_client(&cluster, &secret, "quorate-viewer");
    let denial = echo::call(viewer.leader_channel(), String::new()).await;
    assert!(denial.unwrap_err().message().contains("may only read"));
}

#[tokio::test]
async fn a_public_service_needs_no_login_and_opens_nothing_else() {
    let secret = secret_file();
    let cluster = start_closed(&secret, Builder::public_leader_service).await;
    assert_eq!(cluster.call("").await.unwrap(), "None");
    let mut stream = echo::open_stream(cluster.client.leader_channel(), "").await;
    assert_eq!(stream.message().await.unwrap().unwrap(), "");
    let next = timeout(std::time::Duration::from_millis(200), stream.message()).await;
    assert!(next.is_err(), "{next:?}");
    let routes = cluster.client.pool("p").routes().await.map(drop);
    assert!(matches!(routes, Err(Error::Denied { .. })), "{routes:?}");

    let operator = built_in_client(&cluster, &secret, "quorate-operator");
    operator.pools().await.unwrap();
    let response = echo::call(operator.leader_channel(), String::new()).await;
    assert_eq!(response.unwrap(), r#"Some("quorate-operator")"#);
}

#[tokio::test]
async fn a_handler_knows_its_caller_and_the_status_hides_rows_while_authentication_is_on() {
    let service = echo::service_of_requests(async |request| {
        let caller = Caller::of(&request)?;
        let host = caller.address.unwrap().ip();
        Ok(Response::new(format!(
            "{:?} {} {host}",
            caller.user,
            caller.has_role("root")
        )))
    });
    let secret = secret_file();
    let cluster = Cluster::start(1, |_, builder| {
        builder
            .check_table(NUMBERS)
            .leader_service(service.clone())
            .secret_file(secret.path())
            .open_client_port(true)
    })
    .await;
    assert_eq!(cluster.call("").await.unwrap(), "None false 127.0.0.1");

    enable_auth(&cluster).await;
    let built_in = |name| Secrets::read(secret.path()).unwrap().first().password(name);
    for (name, password, is_root) in [
        ("root", "root".to_owned(), true),
        ("ann", "ann".to_owned(), false),
        ("quorate-operator", built_in("quorate-operator"), true),
        ("quorate-worker", built_in("quorate-worker"), false),
    ] {
        let builder = Client::builder(cluster.seeds.clone()).deadline(LONG);
        let client = builder
            .credentials(Credentials::new(name, password))
            .connect()
            .unwrap();
        let response = echo::call(client.leader_channel(), String::new()).await.unwrap();
        assert_eq!(response, format!("Some({name:?}) {is_root} 127.0.0.1"));
    }

    let leader = cluster.guard().await;
    let secret = "secret".to_owned();
    write(&leader, |tx| tx.put(Table::new("numbers"), "secret", &secret))
        .await
        .unwrap();
    let shown = cluster.warning(0, "cannot decode the row").await + &cluster.http_get(0, "/metrics").await;
    assert!(
        shown.contains("undecodable_row") && !shown.contains("secret"),
        "{shown}"
    );
}

#[tokio::test]
async fn a_stream_ends_when_authentication_is_enabled_or_its_caller_loses_a_role() {
    let service = echo::service(async |_, text| Ok(Response::new(text)));
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(service.clone())).await;
    let open = async |name: &str| {
        let builder = Client::builder(cluster.seeds.clone()).deadline(LONG);
        let client = builder
            .credentials(Credentials::new(name, name))
            .connect()
            .unwrap();
        // This call logs in, if that is needed.
        echo::call(client.leader_channel(), String::new()).await.unwrap();
        let mut stream = echo::open_stream(client.leader_channel(), "first").await;
        assert_eq!(stream.message().await.unwrap().unwrap(), "first");
        (client, stream)
    };
    let assert_ends = async |(_client, mut stream): (Client, Streaming<String>)| {
        let status = timeout(LONG, stream.message()).await.unwrap().unwrap_err();
        assert_eq!(status.code(), Code::Unavailable);
        assert!(status.message().contains("was revoked"), "{status:?}");
    };
    let anonymous = open("nobody").await;
    let mut auth = AuthClient::new(cluster.channel(0));
    for name in ["root", "ann", "bob"].map(str::to_owned) {
        let user = AuthUserAddRequest {
            name: name.clone(),
            password: name.clone(),
            ..Default::default()
        };
        auth.user_add(user).await.unwrap();
        let (user, role) = (name.clone(), name.clone());
        auth.role_add(AuthRoleAddRequest { name }).await.unwrap();
        auth.user_grant_role(AuthUserGrantRoleRequest { user, role })
            .await
            .unwrap();
    }
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    assert_ends(anonymous).await;

    let (ann, mut bob) = (open("ann").await, open("bob").await);
    let (name, password) = ("root".to_owned(), "root".to_owned());
    let login = auth.authenticate(AuthenticateRequest { name, password }).await;
    let token = login.unwrap().into_inner().token;
    let (name, role) = ("ann".to_owned(), "ann".to_owned());
    let mut revocation = Request::new(AuthUserRevokeRoleRequest { name, role });
    revocation.metadata_mut().insert("token", token.parse().unwrap());
    auth.user_revoke_role(revocation).await.unwrap();
    assert_ends(ann).await;
    let next = timeout(std::time::Duration::from_millis(200), bob.1.message()).await;
    assert!(next.is_err(), "{next:?}");
}
