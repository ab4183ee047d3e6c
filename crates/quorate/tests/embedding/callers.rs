//! What a handler learns about its caller, and what a reader without a login learns about rows.

use quorate::{Caller, Table};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest};
use quorate_client::{Client, Credentials, Error};
use quorate_tls::Secrets;
use tempfile::NamedTempFile;
use tonic::Response;

use crate::cluster::{Cluster, LONG, NUMBERS, write};
use crate::echo;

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

#[tokio::test]
async fn a_closed_replica_serves_the_programs_service_without_a_login() {
    let service = echo::service_of_requests(async |request| {
        Ok(Response::new(format!("{:?}", Caller::of(&request)?.user)))
    });
    let secret = secret_file();
    let cluster = Cluster::start(1, |_, builder| {
        let builder = builder.leader_service(service.clone()).secret_file(secret.path());
        builder.operator_address("0.0.0.0:0")
    })
    .await;
    assert_eq!(cluster.call("").await.unwrap(), "None");
    let routes = cluster.client.pool("p").routes().await.map(drop);
    assert!(matches!(routes, Err(Error::Denied { .. })), "{routes:?}");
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
    let shown = cluster.warning(0, "is skipped").await + &cluster.http_get(0, "/metrics").await;
    assert!(
        shown.contains("skipped_row") && !shown.contains("secret"),
        "{shown}"
    );
}
