//! A mock Kubernetes API server with the StatefulSet `q` in the namespace `test`. An evicted pod is replaced
//! at once.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::process::Command;
use std::sync::{Arc, Mutex};

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::http::request::Parts;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_host::{Network, Tcp};
use quorate_testkit::certificates::{Authority, CertificateOptions};
use quorate_tls::{ClientPortSettings, ClientPortTls};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::test_cluster::quorate;

#[derive(Default)]
pub(super) struct MockState {
    pub(super) replicas: usize,
    /// Each pod's `controller-revision-hash`. The pod template's revision is `new`.
    pub(super) revisions: Vec<&'static str>,
    pub(super) terminating: Option<usize>, // The ordinal of a pod that is being deleted.
    pub(super) template_annotations: Value,
    /// The data of the ConfigMap `q-rebuilds`, where the reconciler records restores and member removals.
    pub(super) records: BTreeMap<String, Value>,
    /// The metadata of the PersistentVolumeClaims. The uid of a claim is its name.
    pub(super) claims: BTreeMap<String, Value>,
    /// Every deletion and eviction, as `METHOD resource/name`.
    pub(super) deletions: Vec<String>,
}

pub(super) struct ApiServer {
    pub(super) state: Arc<Mutex<MockState>>,
    port: String,
    account: TempDir,
}

impl ApiServer {
    pub(super) async fn start() -> Self {
        let account = tempfile::tempdir().unwrap();
        let files = Authority::new("kubernetes").write(account.path(), &CertificateOptions::LOOPBACK);
        fs::copy(&files.ca, account.path().join("ca.crt")).unwrap();
        fs::write(account.path().join("token"), "secret\n").unwrap();
        fs::write(account.path().join("namespace"), "test").unwrap();
        let tls = ClientPortTls::load(&ClientPortSettings::new(files.cert, files.key)).unwrap();
        let mut listener = tls.client_listener(Tcp.listen("127.0.0.1:0").await.unwrap());
        let port = listener
            .local_address()
            .unwrap()
            .rsplit(':')
            .next()
            .unwrap()
            .to_owned();
        let state = Arc::new(Mutex::new(MockState::default()));
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok(stream) = listener.accept().await {
                let state = Arc::clone(&shared);
                let service = service_fn(move |request: Request<Incoming>| {
                    let state = Arc::clone(&state);
                    async move {
                        let (request, body) = request.into_parts();
                        let body = body.collect().await.unwrap().to_bytes();
                        let body = serde_json::from_slice(&body).unwrap_or_default();
                        let (status, body) = state.lock().unwrap().respond(&request, &body);
                        let response = Response::builder()
                            .status(status)
                            .body(Full::new(Bytes::from(body.to_string())));
                        Ok::<_, Infallible>(response.unwrap())
                    }
                });
                tokio::spawn(
                    http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        Self { state, port, account }
    }

    pub(super) fn set_pods(&self, replicas: usize, revision: &'static str) {
        let mut state = self.state.lock().unwrap();
        state.replicas = replicas;
        state.revisions = vec![revision; replicas];
    }

    pub(super) fn deletions(&self) -> Vec<String> {
        self.state.lock().unwrap().deletions.clone()
    }

    /// `quorate kubernetes ARGUMENTS`, as in a pod of this cluster.
    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = quorate(&["kubernetes"]);
        command
            .args(arguments)
            .args(["--statefulset", "q", "--service-account-dir"])
            .arg(self.account.path());
        command
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env("KUBERNETES_SERVICE_PORT", &self.port);
        command
    }
}

impl MockState {
    fn respond(&mut self, request: &Parts, body: &Value) -> (u16, Value) {
        if request.headers["authorization"] != "Bearer secret" {
            return (401, json!({}));
        }
        let (_, path) = request.uri.path().split_once("/namespaces/test/").unwrap();
        let method = request.method.as_str();
        if matches!(method, "DELETE" | "POST") {
            self.deletions.push(format!("{method} {path}"));
        }
        match path.split_once('/').unwrap() {
            ("statefulsets", "q") => (200, self.stateful_set()),
            ("configmaps", "q-rebuilds") => (200, self.config_map(body)),
            ("persistentvolumeclaims", name) => (200, self.claim(name, method, body)),
            ("pods", name) => match name[2..3].parse::<usize>().unwrap() {
                ordinal if ordinal >= self.revisions.len() => (404, json!({})),
                ordinal if method == "GET" => (200, self.pod(ordinal)),
                ordinal => {
                    self.revisions[ordinal] = "new";
                    self.claims.retain(|claim, metadata| {
                        *claim != format!("data-q-{ordinal}") || metadata["deletionTimestamp"].is_null()
                    });
                    (200, json!({}))
                }
            },
            _ => (404, json!({})),
        }
    }

    fn stateful_set(&self) -> Value {
        json!({
            "metadata": {"name": "q", "uid": "uid", "generation": 1},
            "spec": {"replicas": self.replicas, "template": {"metadata": {"annotations": self.template_annotations}}},
            "status": {"observedGeneration": 1, "updateRevision": "new", "availableReplicas": self.replicas},
        })
    }

    fn config_map(&mut self, patch: &Value) -> Value {
        for (key, value) in patch["data"].as_object().into_iter().flatten() {
            match value.as_str() {
                Some(text) => self
                    .records
                    .insert(key.clone(), serde_json::from_str(text).unwrap()),
                None => self.records.remove(key),
            };
        }
        let data: BTreeMap<_, _> = self
            .records
            .iter()
            .map(|(key, value)| (key, value.to_string()))
            .collect();
        json!({"data": data})
    }

    fn claim(&mut self, name: &str, method: &str, body: &Value) -> Value {
        let metadata = self.claims.entry(name.to_owned()).or_insert(json!({"uid": name}));
        match method {
            "PATCH" => metadata["annotations"] = body["metadata"]["annotations"].clone(),
            "DELETE" => {
                assert_eq!(body["preconditions"]["uid"], name);
                metadata["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            }
            _ => {}
        }
        json!({"metadata": metadata})
    }

    fn pod(&self, ordinal: usize) -> Value {
        json!({
            "metadata": {
                "name": format!("q-{ordinal}"),
                "uid": ordinal.to_string(),
                "labels": {"controller-revision-hash": self.revisions[ordinal]},
                "deletionTimestamp": (self.terminating == Some(ordinal)).then_some("2026-01-01T00:00:00Z"),
            },
            "spec": {"nodeName": "node"},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        })
    }
}
