//! Requests to a replica's HTTP port, for readiness and metrics.

use std::io;

use quorate_local::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::BenchError;

/// Sends a GET request and returns the raw response, including its headers.
pub(crate) async fn get(address: &str, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

pub(crate) struct Metrics(String);

impl Metrics {
    pub(crate) async fn fetch(process: &Process) -> Result<Self, BenchError> {
        let response = get(&process.http_address(), "/metrics").await;
        response
            .map(Self)
            .map_err(|cause| BenchError::io(format!("read the metrics of replica {}", process.name()), cause))
    }

    /// The sum of all series with this name, regardless of labels. Returns 0 if there are none.
    pub(crate) fn sum(&self, name: &str) -> f64 {
        let values = self.0.lines().filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let is_match = series.split('{').next() == Some(name);
            is_match.then(|| value.parse::<f64>().ok())?
        });
        values.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_adds_all_series_of_a_metric() {
        let response = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n# HELP quorate_free Help.\n# TYPE quorate_free gauge\n\
                    quorate_free{kind=\"a\"} 3\nquorate_free{kind=\"b c\"} 4\nquorate_freedom 7\nquorate_term 2\n# EOF\n";
        let metrics = Metrics(response.to_owned());
        for (name, want) in [("quorate_free", 7.0), ("quorate_term", 2.0), ("quorate", 0.0)] {
            assert!((metrics.sum(name) - want).abs() < f64::EPSILON, "{name}");
        }
    }
}
