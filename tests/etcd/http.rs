//! A plain HTTP client for etcd's JSON gateway and health probes. It flattens each response to (path, value)
//! lines for comparison, without using the proto descriptors.

use std::io;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::response::{Line, Response, flatten_json};

const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) method: &'static str,
    pub(crate) path: String,
    pub(crate) body: String,
    /// The maximum number of body lines to read, for a stream that does not end by itself.
    pub(crate) lines_max: usize,
}

pub(crate) async fn send(address: &str, request: &Request, token: Option<&str>) -> Result<Response, String> {
    let lines = timeout(TIMEOUT, exchange(address, request, token)).await;
    let lines = lines.map_err(|_| "no complete response in time")?;
    lines.map(Response::new).map_err(|error| error.to_string())
}

/// The whole response to `GET /metrics`.
pub(crate) async fn metrics(address: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream
        .write_all(b"GET /metrics HTTP/1.0\r\nAccept: */*\r\n\r\n")
        .await?;
    let mut page = String::new();
    timeout(TIMEOUT, stream.read_to_string(&mut page)).await??;
    Ok(page)
}

async fn exchange(address: &str, request: &Request, token: Option<&str>) -> io::Result<Vec<Line>> {
    let Request {
        method, path, body, ..
    } = request;
    let authorization = token.map_or(String::new(), |token| format!("Authorization: {token}\r\n"));
    // Use HTTP/1.0, so that streams are not chunked.
    let length = body.len();
    let text = format!("{method} {path} HTTP/1.0\r\n{authorization}Content-Length: {length}\r\n\r\n{body}");
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(text.as_bytes()).await?;

    let mut response = BufReader::new(stream).lines();
    let status = response.next_line().await?.unwrap_or_default();
    let mut lines = vec![Line::new("status", status.split(' ').nth(1).unwrap_or_default())];
    while response
        .next_line()
        .await?
        .is_some_and(|header| !header.is_empty())
    {}
    for _ in 0..request.lines_max {
        let Some(line) = response.next_line().await? else {
            break;
        };
        match serde_json::from_str(&line) {
            Ok(value) => flatten_json("body", &without_redundant_error_fields(value), &mut lines),
            Err(_) => lines.push(Line::new("body", line)),
        }
    }
    Ok(lines)
}

/// Removes the error fields that depend on the build. Quorate's errors have the shape of etcd's own 3.5
/// builds. Debian builds etcd with a newer gateway library, whose errors have only `code` and `message`.
fn without_redundant_error_fields(mut value: Value) -> Value {
    let Some(object) = value.as_object_mut() else {
        return value;
    };
    if object.get("error") == object.get("message") {
        object.remove("error");
    }
    if let Some(Value::Object(error)) = object.get_mut("error")
        && let Some(code) = error.remove("grpc_code")
    {
        error.retain(|key, _| !key.starts_with("http_"));
        error.insert("code".to_owned(), code);
        error.sort_keys();
    }
    value
}
