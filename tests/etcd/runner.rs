//! Runs the steps of a test script against one system (etcd or Quorate), and tracks its streams and ids.
//!
//! Steps rotate through the endpoints. A serializable read goes to the previous step's endpoint, which must
//! show that step's write. The module `comparison` compares the two systems.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use prost_reflect::DynamicMessage;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::etcdctl::Etcdctl;
use crate::grpc::{GrpcClient, Stream, flatten_result};
use crate::http;
use crate::message;
use crate::response::Response;
use crate::script::{Action, Call, CallMode, Step, expand, parse_call};

/// How long to wait for a key to disappear or appear, for example when a lease expires.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct ScriptRunner {
    addresses: Vec<String>,
    clients: Vec<GrpcClient>,
    etcdctls: Vec<Etcdctl>,
    /// The index of the endpoint that was used last.
    endpoint: usize,
    /// Whether that endpoint has served a write or a linearizable read, and so has applied every earlier step.
    is_endpoint_current: bool,
    streams: BTreeMap<String, Stream>,
    calls: BTreeMap<String, JoinHandle<Result<DynamicMessage, Status>>>,
    /// The lease and member ids that the script's `let` steps saved, by variable name.
    saved_ids: BTreeMap<String, i128>,
    tokens: BTreeMap<String, String>,
    /// The auth token of the current step.
    token: Option<String>,
}

impl ScriptRunner {
    pub(crate) fn new(addresses: &[String], etcd_dir: &Path) -> Self {
        Self {
            addresses: addresses.to_vec(),
            clients: addresses.iter().map(|address| GrpcClient::new(address)).collect(),
            etcdctls: addresses
                .iter()
                .map(|address| Etcdctl::new(etcd_dir, address))
                .collect(),
            endpoint: 0,
            is_endpoint_current: false,
            streams: BTreeMap::new(),
            calls: BTreeMap::new(),
            saved_ids: BTreeMap::new(),
            tokens: BTreeMap::new(),
            token: None,
        }
    }

    /// Runs a step. Returns one response, or one for each endpoint.
    pub(crate) async fn run_step(&mut self, step: &Step) -> Vec<Response> {
        if !step.is_serializable_read() {
            self.endpoint = (self.endpoint + 1) % self.clients.len();
            self.is_endpoint_current = false;
        } else if !self.is_endpoint_current
            && let Err(why) = self.sync_replicas().await
        {
            return vec![Response::single("script", why)];
        }
        self.token = step.token.as_ref().map(|name| {
            let token = self.tokens.get(name);
            token.unwrap_or(name).clone()
        });
        let mut responses = match self.run_action(&step.action).await {
            Ok(responses) => responses,
            Err(why) => vec![Response::single("script", why)],
        };
        for response in &mut responses {
            response.replace_ids(&self.saved_ids);
        }
        responses
    }

    async fn run_action(&mut self, action: &Action) -> Result<Vec<Response>, String> {
        let response = match action {
            Action::Call(call, mode) => return self.call(call, *mode).await,
            Action::SaveId { name, call } => {
                let response = self.call_at(self.endpoint, call).await?;
                let number = |message| {
                    let number = message::integer_field(message, &["ID"]);
                    let number = number.or_else(|| message::integer_field(message, &["leader", "lease"]));
                    number.or_else(|| message::integer_field(message, &["member", "ID"]))
                };
                if let Ok(message) = &response
                    && let Some(number) = number(message)
                {
                    self.saved_ids.insert(name.clone(), number);
                }
                flatten_result(&response)
            }
            Action::SaveToken { name, call } => {
                let response = self.call_at(self.endpoint, call).await?;
                if let Ok(message) = &response
                    && let Some(token) = message::string_field(message, "token")
                {
                    self.tokens.insert(name.clone(), token);
                }
                flatten_result(&response)
            }
            Action::StartCall { name, call } => {
                let (method, request) = (call.method.clone(), self.request(call)?);
                let (client, token) = (self.clients[self.endpoint].clone(), self.token.clone());
                let call = tokio::spawn(async move { client.call(&method, request, token.as_deref()).await });
                self.calls.insert(name.clone(), call);
                Response::default()
            }
            Action::AwaitCall { name } => {
                let call = self.calls.remove(name).ok_or("no such call was begun")?;
                flatten_result(&call.await.map_err(|error| error.to_string())?)
            }
            Action::CancelCall { name } => {
                let call = self.calls.remove(name).ok_or("no such call was begun")?;
                call.abort();
                Response::default()
            }
            Action::OpenStream { name, call } => {
                let (method, first) = (call.method.clone(), self.request(call)?);
                self.sync_replicas().await?;
                let token = self.token.as_deref();
                match self.clients[self.endpoint].open(&method, first, token).await {
                    Ok(opened) => {
                        self.streams.insert(name.clone(), opened);
                        Response::default()
                    }
                    Err(status) => flatten_result(&Err(status)),
                }
            }
            Action::Send { name, message } => {
                let message = expand(message, &self.saved_ids)?;
                self.sync_replicas().await?;
                self.stream(name)?.send(&message).await
            }
            Action::Receive { name, items } => self.stream(name)?.receive(*items).await,
            Action::CloseStream { name } => {
                let stream = self.streams.remove(name).ok_or("no such stream")?;
                stream.close().await
            }
            Action::Http(request) => {
                self.sync_replicas().await?;
                http::send(&self.addresses[self.endpoint], request, self.token.as_deref()).await?
            }
            Action::Etcdctl { arguments, input } => {
                let arguments = self.expand_all(arguments)?;
                self.etcdctls[self.endpoint]
                    .run(&arguments, &expand(input, &self.saved_ids)?)
                    .await
            }
            Action::EtcdctlStream { lines, arguments } => {
                let arguments = self.expand_all(arguments)?;
                self.sync_replicas().await?;
                self.etcdctls[self.endpoint].read_lines(*lines, &arguments).await
            }
        };
        Ok(vec![response])
    }

    /// Brings every replica up to date with a linearizable read. A watch starts from its replica's state,
    /// which may otherwise lag behind an acknowledged write.
    async fn sync_replicas(&self) -> Result<(), String> {
        let range = parse_call(r#"Range key: "none" count_only: true"#)?;
        for endpoint in 0..self.clients.len() {
            let read = self.call_at(endpoint, &range).await?;
            // A read that authentication denies has also brought the replica up to date.
            let is_denied = |status: &Status| {
                let codes = [
                    Code::PermissionDenied,
                    Code::InvalidArgument,
                    Code::Unauthenticated,
                ];
                codes.contains(&status.code())
            };
            if let Err(status) = read
                && !is_denied(&status)
            {
                return Err(status.to_string());
            }
        }
        Ok(())
    }

    async fn call(&mut self, call: &Call, mode: CallMode) -> Result<Vec<Response>, String> {
        match mode {
            CallMode::NextReplica => {
                let response = self.call_at(self.endpoint, call).await?;
                self.is_endpoint_current |= response.is_ok() && call.method.parent_service().name() == "KV";
                Ok(vec![flatten_result(&response)])
            }
            CallMode::EveryReplica => {
                let mut responses = Vec::new();
                for endpoint in 0..self.clients.len() {
                    responses.push(flatten_result(&self.call_at(endpoint, call).await?));
                }
                Ok(responses)
            }
            CallMode::UntilAbsent | CallMode::UntilPresent => {
                let deadline = Instant::now() + POLL_TIMEOUT;
                loop {
                    let response = flatten_result(&self.call_at(self.endpoint, call).await?);
                    let is_present = response.get("count").is_some();
                    if is_present == (mode == CallMode::UntilPresent) || Instant::now() > deadline {
                        return Ok(vec![response]);
                    }
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    async fn call_at(&self, endpoint: usize, call: &Call) -> Result<Result<DynamicMessage, Status>, String> {
        let (request, token) = (self.request(call)?, self.token.as_deref());
        Ok(self.clients[endpoint].call(&call.method, request, token).await)
    }

    fn request(&self, call: &Call) -> Result<DynamicMessage, String> {
        message::parse(call.method.input(), &expand(&call.message, &self.saved_ids)?)
    }

    fn stream(&mut self, name: &str) -> Result<&mut Stream, String> {
        self.streams
            .get_mut(name)
            .ok_or_else(|| format!("no stream is called {name}"))
    }

    fn expand_all(&self, arguments: &[String]) -> Result<Vec<String>, String> {
        arguments
            .iter()
            .map(|argument| expand(argument, &self.saved_ids))
            .collect()
    }
}
