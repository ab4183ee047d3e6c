//! A minimal Kubernetes API client that uses the pod's service account, and one connection per request.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use futures_util::FutureExt;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http2;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_host::Tcp;
use quorate_types::format_error_chain;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::error::Error;
use crate::stateful_set::{Pod, StatefulSet, VOTERS_MAX};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A client for one namespace. A failed request is an [`Error::Retry`].
pub(crate) struct KubeClient {
    address: String,
    account: PathBuf,
    namespace: String,
}

impl KubeClient {
    pub(crate) fn in_pod(account: &Path) -> Result<Self, Error> {
        let not_in_pod = |what: &str| {
            Error::Usage(format!(
                "{what}; run this command in a pod that has a service account token"
            ))
        };
        let variable = |name: &str| env::var(name).map_err(|_| not_in_pod(&format!("{name} is not set")));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let path = account.join("namespace");
        let namespace = fs::read_to_string(&path)
            .map_err(|error| not_in_pod(&format!("cannot read {}: {error}", path.display())))?;
        Ok(Self {
            address: if host.contains(':') {
                format!("[{host}]:{port}")
            } else {
                format!("{host}:{port}")
            },
            account: account.to_owned(),
            namespace: namespace.trim().to_owned(),
        })
    }

    /// Reads a StatefulSet and then its pods, so that the pods are never older than its status.
    pub(crate) async fn stateful_set(&self, name: &str) -> Result<Option<StatefulSet>, Error> {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{name}", self.namespace);
        let Some(set) = self.call(Method::GET, &path, None).await? else {
            return Ok(None);
        };
        let mut pods = Vec::new();
        for ordinal in 0..VOTERS_MAX {
            let path = self.path("pods", &format!("{name}-{ordinal}"));
            pods.extend(self.call(Method::GET, &path, None).await?);
        }
        Ok(Some(StatefulSet::parse(&set, &pods)))
    }

    /// Deletes this pod, and not a newer pod with the same name.
    pub(crate) async fn delete_pod(&self, pod: &Pod) -> Result<(), Error> {
        let options = json!({"preconditions": {"uid": pod.uid}});
        let path = self.path("pods", &pod.name);
        self.call(Method::DELETE, &path, Some(options)).await.map(drop)
    }

    /// Deletes this pod if the disruption budget allows it.
    pub(crate) async fn evict_pod(&self, pod: &Pod) -> Result<(), Error> {
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name},
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        });
        let path = self.path("pods", &pod.name) + "/eviction";
        self.call(Method::POST, &path, Some(eviction)).await.map(drop)
    }

    /// Reads a PersistentVolumeClaim. Returns `None` if it is missing.
    pub(crate) async fn claim(&self, name: &str) -> Result<Option<Value>, Error> {
        let path = self.path("persistentvolumeclaims", name);
        self.call(Method::GET, &path, None).await
    }

    pub(crate) async fn patch_claim(&self, name: &str, patch: Value) -> Result<(), Error> {
        let path = self.path("persistentvolumeclaims", name);
        self.call(Method::PATCH, &path, Some(patch)).await.map(drop)
    }

    /// Deletes the claim if it has this uid, and returns whether it did. Kubernetes keeps a deleted claim
    /// until no pod uses it.
    pub(crate) async fn delete_claim(&self, name: &str, uid: Option<&str>) -> Result<bool, Error> {
        let path = self.path("persistentvolumeclaims", name);
        let options = json!({"preconditions": {"uid": uid}});
        let deleted = self.call_allowing(StatusCode::CONFLICT, Method::DELETE, &path, Some(options));
        Ok(deleted.await?.is_some())
    }

    pub(crate) async fn config_map(&self, name: &str) -> Result<Option<Value>, Error> {
        self.call(Method::GET, &self.path("configmaps", name), None).await
    }

    pub(crate) async fn patch_config_map(&self, name: &str, patch: Value) -> Result<Value, Error> {
        let path = self.path("configmaps", name);
        let patched = self.call(Method::PATCH, &path, Some(patch)).await?;
        patched.ok_or_else(|| Error::Retry(format!("the ConfigMap {name} does not exist")))
    }

    /// Returns false if the Secret does not exist, or this service account may not change it.
    pub(crate) async fn patch_secret(&self, name: &str, patch: Value) -> Result<bool, Error> {
        let path = self.path("secrets", name);
        let patched = self.call_allowing(StatusCode::FORBIDDEN, Method::PATCH, &path, Some(patch));
        Ok(patched.await?.is_some())
    }

    fn path(&self, resource: &str, name: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}/{name}", self.namespace)
    }

    /// Returns the response, or `None` if the object does not exist.
    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Option<Value>, Error> {
        self.call_allowing(StatusCode::NOT_FOUND, method, path, body)
            .await
    }

    /// Like [`Self::call`], and also returns `None` for the status `expected`.
    async fn call_allowing(
        &self,
        expected: StatusCode,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Option<Value>, Error> {
        let sent = self.send(method.clone(), path, body).boxed_local();
        let why = match timeout(REQUEST_TIMEOUT, sent).await {
            Ok(Ok((status, _))) if status == StatusCode::NOT_FOUND || status == expected => return Ok(None),
            Ok(Ok((status, body))) => match serde_json::from_slice::<Value>(&body) {
                Ok(object) if status.is_success() => return Ok(Some(object)),
                Ok(error) => format!("{status}: {}", error["message"].as_str().unwrap_or_default()),
                Err(_) => format!("{status}, and the response is not JSON"),
            },
            Ok(Err(error)) => format_error_chain(&*error),
            Err(_) => "no response".to_owned(),
        };
        Err(Error::Retry(format!("Kubernetes API: {method} {path}: {why}")))
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<(StatusCode, Bytes), Box<dyn std::error::Error>> {
        // Read the token and the CA for each request, because the kubelet renews both files.
        let token = fs::read_to_string(self.account.join("token"))?;
        let network = quorate_tls::https_network(&self.account.join("ca.crt"), Arc::new(Tcp))?;
        let content_type = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", self.address))
            .header("authorization", format!("Bearer {}", token.trim()))
            .header("user-agent", "quorate")
            .header("content-type", content_type)
            .body(Full::new(Bytes::from(body)))?;
        let stream = TokioIo::new(network.dial(&self.address).await?);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        // This task ends when the sender and the response are dropped.
        tokio::spawn(connection);
        let response = sender.send_request(request).await?;
        let status = response.status();
        Ok((status, response.into_body().collect().await?.to_bytes()))
    }
}
