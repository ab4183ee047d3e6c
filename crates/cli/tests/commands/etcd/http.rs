//! Tests that send the requests of etcd's HTTP clients, health probes and metrics collectors.

use std::io::{Read, Write};

use super::*;

fn request(port: u16, line: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let length = body.len();
    let request = format!("{line} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn status(response: &str) -> &str {
    &response[9..12]
}

#[tokio::test]
async fn the_gateway_accepts_alternative_json_encodings_and_large_headers() {
    let [clients, peers] = unused_ports();
    let host = EtcdHost::new();
    let _member = host.start(&url_flags(clients, peers)).ready();
    put(clients, "v").await;
    let many: String = (0..500).map(|number| format!("X{number}: a\r\n")).collect();
    let large = format!("X: {}\r\n", "a".repeat(1_000_000));
    for (path, headers, body) in [
        ("range", "", r#"{"key":"a2V5\n"}"#),
        (
            "range",
            "",
            r#"{"key":"a2\r\nV5","limit":"1.0","revision":"2e0"}"#,
        ),
        ("txn", "", r#"{"success":[{"requestRange":{"key":"a2V5\n"}}]}"#),
        ("range", &many, r#"{"key":"a2V5"}"#),
        ("range", &large, r#"{"key":"a2V5"}"#),
    ] {
        let response = request(clients, &format!("POST /v3/kv/{path}"), headers, body);
        assert!(response.contains(r#""value":"dg==""#), "{body}: {response}");
    }
    for body in [r#"{"key":"a2V5","limit":"1.5"}"#, r#"{"key":"a2 V5"}"#] {
        assert_eq!(status(&request(clients, "POST /v3/kv/range", "", body)), "400");
    }
}

#[test]
fn a_setting_chooses_the_reported_etcd_version() {
    for (variable, minor) in [("", "3.6"), ("QUORATE_ETCD_VERSION=3.5", "3.5")] {
        let [clients, peers] = unused_ports();
        let host = EtcdHost::new();
        let _member = host
            .start(&format!("{variable} {}", url_flags(clients, peers)))
            .ready();
        for (line, body, field) in [
            ("GET /version", "", "etcdserver"),
            ("GET /version", "", "etcdcluster"),
            ("POST /v3/maintenance/status", "{}", "version"),
        ] {
            let response = request(clients, line, "", body);
            assert!(
                response.contains(&format!(r#""{field}":"{minor}."#)),
                "{response}"
            );
        }
    }
}

#[tokio::test]
async fn the_metrics_port_honors_the_accept_header_and_serves_etcd_health_probes() {
    let [clients, peers, metrics] = unused_ports();
    let host = EtcdHost::new();
    let line = format!(
        "{} --listen-metrics-urls {}",
        url_flags(clients, peers),
        url(metrics)
    );
    let _member = host.start(&line).ready();
    put(clients, "first").await;
    put(clients, "second").await;
    let mut watch = TcpStream::connect(("127.0.0.1", clients)).unwrap();
    let body = r#"{"create_request":{"key":"a2V5"}}"#;
    write!(
        watch,
        "POST /v3/watch HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    for sample in [
        "etcd_mvcc_put_total 2",
        "etcd_debugging_mvcc_watcher_total 1",
        "etcd_cluster_version{cluster_version=\"3.6\"} 1",
    ] {
        let scrape = || request(metrics, "GET /metrics", "", "");
        WAIT.until(sample, async || scrape().lines().any(|line| line == sample))
            .await;
    }
    for (accept, is_prometheus_text) in [
        ("text/plain; version=0.0.4", true),
        ("*/*", true),
        ("application/openmetrics-text;q=0", true),
        ("application/openmetrics-text;q=0.2, text/plain", true),
        (
            "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.2,*/*;q=0.1",
            false,
        ),
    ] {
        let scrape = request(metrics, "GET /metrics", &format!("Accept: {accept}\r\n"), "");
        let format_markers = [
            scrape.contains("text/plain; version=0.0.4"),
            scrape.contains("# HELP etcd_mvcc_put_total "),
            scrape.contains("# TYPE etcd_mvcc_put_total counter\n"),
            !scrape.ends_with("# EOF\n"),
        ];
        assert_eq!(format_markers, [is_prometheus_text; 4], "{accept}");
    }
    for (path, want) in [
        ("/livez/serializable_read", "\r\nok\n"),
        (
            "/readyz/linearizable_read?verbose",
            "\r\n[+]linearizable_read ok\nok\n",
        ),
        ("/livez?verbose&exclude=serializable_read", "\r\nok\n"),
        (
            "/readyz?verbose&exclude=linearizable_read",
            "[+]serializable_read ok\nok\n",
        ),
    ] {
        let response = request(metrics, &format!("GET {path}"), "", "");
        assert!(response.ends_with(want), "{path}: {response}");
    }
}

#[tokio::test]
async fn listing_members_without_a_login_needs_a_setting_that_the_log_suggests() {
    let [clients, peers] = unused_ports();
    let host = EtcdHost::new();
    let post = |path, body| status(&request(clients, &format!("POST /v3/{path}"), "", body)).to_owned();
    let lists = || ["{}", r#"{"linearizable":true}"#].map(|body| post("cluster/member/list", body));
    let default_member = host.start(&url_flags(clients, peers)).ready();
    enable_auth(&format!("127.0.0.1:{clients}")).await;
    assert_eq!(lists(), ["400", "400"]);
    WAIT.until("the log suggests the setting", async || {
        default_member.log().matches("auth.open_member_list").count() == 1
    })
    .await;
    drop(default_member);
    let _member_with_setting = host
        .start(&format!(
            "QUORATE_AUTH_OPEN_MEMBER_LIST=true {}",
            url_flags(clients, peers)
        ))
        .ready();
    assert_eq!(lists(), ["200", "200"]);
    assert_eq!(post("kv/range", r#"{"key":"a2V5"}"#), "400");
}

#[tokio::test]
async fn a_member_that_waits_for_its_cluster_is_live_but_reports_no_read() {
    let [clients, peers, second, third] = unused_ports();
    let host = EtcdHost::new();
    let _member = host.start(&format!(
        "{} --name a --initial-cluster a={},b={},c={}",
        url_flags(clients, peers),
        url(peers),
        url(second),
        url(third)
    ));
    WAIT.until("the client port is open", async || {
        TcpStream::connect(("127.0.0.1", clients)).is_ok()
    })
    .await;
    let response = request(clients, "GET /livez?verbose", "", "");
    assert_eq!(status(&response), "200");
    assert!(response.contains("[+]serializable_read skipped"), "{response}");
}

#[tokio::test]
async fn without_the_gateway_grpc_and_the_probes_still_work() {
    let (host, [clients, peers]) = (EtcdHost::new(), unused_ports());
    let _member = host
        .start(&format!(
            "{} --enable-grpc-gateway=false",
            url_flags(clients, peers)
        ))
        .ready();
    put(clients, "v").await;
    for line in ["POST /v3/kv/range", "POST /v3beta/kv/range"] {
        assert_eq!(status(&request(clients, line, "", r#"{"key":"a2V5"}"#)), "404");
    }
    for line in ["GET /health", "GET /version", "GET /metrics"] {
        assert_eq!(status(&request(clients, line, "", "")), "200", "{line}");
    }
}
