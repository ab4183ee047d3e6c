//! Tests what the viewer's login shows. `access` tests which methods admit it.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::closed::{OPERATOR, SECRET, VIEWER, built_in_client, password, start};
use crate::cluster::Cluster;
use crate::http::{HttpResponse, get, send_request};

const PAGES: [&str; 6] = [
    "/",
    "/console/main.js",
    "/console.json",
    "/status.json",
    "/pool.json?pool=classified",
    "/login",
];

async fn get_as(address: &str, path: &str, user: &str, password: &str) -> HttpResponse {
    let login = BASE64_STANDARD.encode(format!("{user}:{password}"));
    let request = format!("GET {path} HTTP/1.0\r\nAuthorization: Basic {login}\r\n\r\n");
    send_request(address, &request).await
}

async fn view(address: &str, path: &str) -> HttpResponse {
    // A password file ends with a line end.
    get_as(address, path, VIEWER, &(password(SECRET, VIEWER) + "\n")).await
}

async fn start_with_item() -> Cluster {
    let cluster = start(1, |builder| builder).await;
    let pool = built_in_client(&cluster, OPERATOR).pool("classified");
    pool.put("key", "private", 1).await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_viewers_login_shows_names_on_a_page() {
    let cluster = start_with_item().await;
    let (http, clients) = (cluster.http_address(0), &*cluster.members[0].client_address);
    for (address, path) in [(http, "/metrics"), (http, "/console.json"), (clients, "/metrics")] {
        let page = view(address, path).await;
        assert!(
            page.body.contains("classified") && !page.body.contains("private"),
            "{}",
            page.body
        );
        let of_operator = get_as(address, path, OPERATOR, &password(SECRET, OPERATOR)).await;
        for page in [get(address, path).await, of_operator] {
            assert!(
                page.code == 200 && !page.body.contains("classified"),
                "{}",
                page.body
            );
        }
        let wrong = get_as(address, path, VIEWER, &password(SECRET, OPERATOR)).await;
        assert!(
            wrong.code == 401 && wrong.head.contains("www-authenticate: basic"),
            "{}",
            wrong.head
        );
    }
    for (path, code) in [
        ("/pool.json?pool=classified", 403),
        ("/login", 401),
        ("/status.json", 200),
    ] {
        assert_eq!(get(http, path).await.code, code, "{path}");
    }
    for path in PAGES {
        assert_eq!(get(clients, path).await.code, 401, "{path}");
        for address in [http, clients] {
            let want = if path == "/login" { 303 } else { 200 };
            assert_eq!(view(address, path).await.code, want, "{path}");
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_viewer_lists_items_without_their_payloads() {
    let cluster = start_with_item().await;
    for (user, payload) in [(OPERATOR, "private"), (VIEWER, "")] {
        let items = built_in_client(&cluster, user)
            .pool("classified")
            .list()
            .await
            .unwrap();
        assert_eq!((&*items[0].key, &*items[0].payload), ("key", payload.as_bytes()));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pools_page_searches_all_its_items() {
    let cluster = start_with_item().await;
    let items = (0..2_500).map(|number| (format!("a&b {number:04}"), "", 1));
    let pool = built_in_client(&cluster, OPERATOR).pool("classified");
    pool.put_all(items).await.unwrap();
    assert_eq!(pool.pending().await.unwrap().len(), 2_501);
    let find = async |query: &str| {
        let page = view(
            cluster.http_address(0),
            &format!("/pool.json?pool=classified&{query}"),
        )
        .await;
        assert_eq!(page.code, 200, "{}", page.body);
        serde_json::from_str::<Value>(&page.body).unwrap()
    };
    let last = find("search=%26b+2499&states=loading,waiting&item=key").await;
    assert_eq!(
        (&last["items"][0]["key"], &last["items"][1]),
        (&json!("a&b 2499"), &Value::Null)
    );
    assert_eq!(last["item"]["reason"], "the pool has no worker");
    assert_eq!(find("states=ready").await["items"], json!([]));
    let token = find("").await["next_token"].as_str().unwrap().to_owned();
    assert_eq!(
        find(&format!("token={token}")).await["items"][0]["key"],
        "a&b 0050"
    );
    for query in ["states=asleep", "token=x"] {
        let page = view(
            cluster.http_address(0),
            &format!("/pool.json?pool=classified&{query}"),
        )
        .await;
        assert_eq!(page.code, 400, "{}", page.body);
    }
    cluster.stop().await;
}
