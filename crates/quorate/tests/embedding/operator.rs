//! What an operator sees of a test cluster, and does to it.

use std::time::Duration;

use quorate::{Builder, NodeId, unstable};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, kv_client::KvClient};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Status;

use crate::cluster::{Cluster, LONG, WAIT, soon};
use crate::echo;

pub(crate) async fn http_get(address: &str, path: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream
        .write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nAccept: */*\r\n\r\n").as_bytes())
        .await
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

impl Cluster {
    pub(crate) fn warnings(&self, number: usize) -> String {
        unstable::replica(self.at(number)).status().warnings.join("\n")
    }

    pub(crate) async fn warning(&self, number: usize, part: &str) -> String {
        WAIT.until("the warning", async || {
            self.warnings(number)
                .lines()
                .find(|line| line.contains(part))
                .map(str::to_owned)
        })
        .await
    }

    pub(crate) async fn http_get(&self, number: usize, path: &str) -> String {
        let address = self.at(number).http_address().unwrap_or(&self.seeds[number]);
        http_get(address, path).await
    }

    /// The value of `quorate_program_NAME` for the method that [`Self::call`] calls.
    pub(crate) async fn unary_metric(&self, number: usize, name: &str) -> f64 {
        let page = self.http_get(number, "/metrics").await;
        let series = format!("quorate_program_{name}{{method=\"/test.Echo/Unary\"}} ");
        let value = page.lines().find_map(|line| line.strip_prefix(&series));
        value.expect(&series).parse().unwrap()
    }

    /// Writes as an etcd client, which waits for no view. `None` deletes. Returns the revision.
    pub(crate) async fn etcd_write(&self, rows: &[(&str, Option<&str>)]) -> u64 {
        let operations = rows.iter().map(|&(key, value)| {
            let key = key.to_owned().into();
            let request = match value {
                Some(value) => Request::RequestPut(PutRequest {
                    key,
                    value: value.to_owned().into(),
                    ..Default::default()
                }),
                None => Request::RequestDeleteRange(DeleteRangeRequest {
                    key,
                    ..Default::default()
                }),
            };
            RequestOp {
                request: Some(request),
            }
        });
        let txn = TxnRequest {
            success: operations.collect(),
            ..Default::default()
        };
        let response = KvClient::new(self.channel(self.leader().await)).txn(txn).await;
        response
            .unwrap()
            .into_inner()
            .header
            .unwrap()
            .revision
            .cast_unsigned()
    }

    pub(crate) async fn etcd_put(&self, key: &str, value: &str) -> u64 {
        self.etcd_write(&[(key, Some(value))]).await
    }

    pub(crate) async fn etcd_put_number(&self, key: &str, value: u64) -> u64 {
        self.etcd_put(&format!("/tables/numbers/{key}"), &value.to_string())
            .await
    }

    pub(crate) async fn call(&self, text: &str) -> Result<String, Status> {
        echo::call(self.client.leader_channel().with_request_ids(), text.to_owned()).await
    }

    /// Does not wait for the replica to serve, because it may hand over again.
    pub(crate) async fn offer_leadership(&self, number: usize) {
        let (leader, node) = (
            unstable::replica(self.at(self.leader().await)),
            NodeId(number as u64 + 1),
        );
        leader
            .transfer_leadership(Some(node), tokio::time::Instant::now() + LONG)
            .await
            .unwrap();
    }

    pub(crate) async fn stop(&mut self, number: usize) {
        if let Some(running) = self.running[number].take() {
            running.shutdown().await;
        }
    }

    pub(crate) async fn restart_with(&mut self, number: usize, configure: impl FnOnce(Builder) -> Builder) {
        self.stop(number).await;
        // A dropped replica frees its ports and its directory in the background.
        let builder = configure(self.builders[number].clone());
        self.running[number] = Some(
            WAIT.until("the replica starts", async || builder.clone().start().await.ok())
                .await,
        );
        soon(self.at(number).ready()).await.unwrap();
    }

    /// An election by timeout, as on a busy machine, does not count.
    pub(crate) async fn assert_no_transfer(&self, during: Duration) {
        let replica = unstable::replica(self.at(self.leader().await));
        let term = replica.status().leadership.term;
        tokio::time::sleep(during).await;
        let last = replica.status().last_change.filter(|last| last.term > term);
        assert!(
            last.as_ref()
                .is_none_or(|last| last.reason != unstable::ChangeReason::Transfer),
            "{last:?}"
        );
    }
}
