//! What a handler learns about its caller, and what a reader without a login learns about rows.

use quorate::{Caller, Table};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest};
use quorate_client::{Client, Credentials};
use tonic::Response;

use crate::cluster::{Cluster, LONG, NUMBERS, write};
use crate::echo;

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
    let cluster = Cluster::start(1, |_, builder| {
        builder.check_table(NUMBERS).leader_service(service.clone())
    })
    .await;
    assert_eq!(cluster.call("").await.unwrap(), "None false 127.0.0.1");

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
    for (name, is_root) in [("root", true), ("ann", false)] {
        let builder = Client::builder(cluster.seeds.clone()).deadline(LONG);
        let client = builder
            .credentials(Credentials::new(name, name))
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
