//! One of the two compared systems, as a script sees it: its endpoints, open streams and the ids that it
//! chose.
//!
//! Steps rotate through the endpoints. A serializable read goes to the previous step's endpoint, because its
//! result at any other would depend on timing. The module `run` compares the two sides.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use prost_reflect::DynamicMessage;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::answer::{Line, Response};
use crate::ctl::Ctl;
use crate::http;
use crate::message;
use crate::raw::{Raw, Stream, flatten_result};
use crate::script::{Action, CallMode, Step, expand};

/// How long to wait for a key to disappear or appear. Even the shortest lease lasts seconds.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Side {
    addresses: Vec<String>,
    raws: Vec<Raw>,
    ctls: Vec<Ctl>,
    /// The index of the endpoint that was used last.
    at: usize,
    streams: BTreeMap<String, Stream>,
    calls: BTreeMap<String, JoinHandle<Result<DynamicMessage, Status>>>,
    names: BTreeMap<String, i128>,
    tokens: BTreeMap<String, String>,
    /// The auth token of the current step.
    token: Option<String>,
}

impl Side {
    pub(crate) fn new(addresses: &[String], programs: &Path) -> Self {
        Self {
            addresses: addresses.to_vec(),
            raws: addresses.iter().map(|address| Raw::new(address)).collect(),
            ctls: addresses
                .iter()
                .map(|address| Ctl::new(programs, address))
                .collect(),
            at: 0,
            streams: BTreeMap::new(),
            calls: BTreeMap::new(),
            names: BTreeMap::new(),
            tokens: BTreeMap::new(),
            token: None,
        }
    }

    /// Runs a step. Returns one response, or one for each endpoint.
    pub(crate) async fn perform(&mut self, step: &Step) -> Vec<Response> {
        if !step.is_stale_read() {
            self.at = (self.at + 1) % self.raws.len();
        }
        self.token = step.token.as_ref().map(|name| {
            let token = self.tokens.get(name);
            token.unwrap_or(name).clone()
        });
        let mut responses = match self.run_action(&step.action).await {
            Ok(responses) => responses,
            Err(why) => vec![Response::new(vec![Line::new("script", why)])],
        };
        for response in &mut responses {
            response.name(&self.names);
        }
        responses
    }

    async fn run_action(&mut self, action: &Action) -> Result<Vec<Response>, String> {
        let response = match action {
            Action::Call {
                method,
                message,
                mode,
            } => return self.call(method, message, *mode).await,
            Action::Let {
                name,
                method,
                message,
            } => {
                let response = self.raw_call(self.at, method, message).await?;
                let number = |message| {
                    let number = message::number(message, &["ID"]);
                    let number = number.or_else(|| message::number(message, &["leader", "lease"]));
                    number.or_else(|| message::number(message, &["member", "ID"]))
                };
                if let Ok(message) = &response
                    && let Some(number) = number(message)
                {
                    self.names.insert(name.clone(), number);
                }
                flatten_result(&response)
            }
            Action::Token {
                name,
                method,
                message,
            } => {
                let response = self.raw_call(self.at, method, message).await?;
                if let Ok(message) = &response
                    && let Some(token) = message::text(message, "token")
                {
                    self.tokens.insert(name.clone(), token);
                }
                flatten_result(&response)
            }
            Action::Begin {
                name,
                method,
                message,
            } => {
                let method = message::method(method).ok_or("no such call")?;
                let request = message::parse(method.input(), &expand(message, &self.names)?)?;
                let (raw, token) = (self.raws[self.at].clone(), self.token.clone());
                let call = tokio::spawn(async move { raw.call(&method, request, token.as_deref()).await });
                self.calls.insert(name.clone(), call);
                Response::default()
            }
            Action::End { name } => {
                let call = self.calls.remove(name).ok_or("no such call was begun")?;
                flatten_result(&call.await.map_err(|error| error.to_string())?)
            }
            Action::Drop { name } => {
                let call = self.calls.remove(name).ok_or("no such call was begun")?;
                call.abort();
                Response::default()
            }
            Action::Open {
                stream,
                method,
                message,
            } => {
                let method = message::method(method).ok_or("no such call")?;
                let first = message::parse(method.input(), &expand(message, &self.names)?)?;
                self.catch_up().await?;
                let token = self.token.as_deref();
                match self.raws[self.at].open(&method, first, token).await {
                    Ok(opened) => {
                        self.streams.insert(stream.clone(), opened);
                        Response::default()
                    }
                    Err(status) => flatten_result(&Err(status)),
                }
            }
            Action::Send { stream, message } => {
                let message = expand(message, &self.names)?;
                self.catch_up().await?;
                self.stream(stream)?.send(&message).await
            }
            Action::Take { stream, items } => self.stream(stream)?.take(*items).await,
            Action::Close { stream } => {
                let stream = self.streams.remove(stream).ok_or("no such stream")?;
                stream.close().await
            }
            Action::Http(request) => {
                self.catch_up().await?;
                http::send(&self.addresses[self.at], request, self.token.as_deref()).await?
            }
            Action::Ctl { arguments, input } => {
                let arguments = self.expanded(arguments)?;
                self.ctls[self.at]
                    .run(&arguments, &expand(input, &self.names)?)
                    .await
            }
            Action::Follow { lines, arguments } => {
                let arguments = self.expanded(arguments)?;
                self.catch_up().await?;
                self.ctls[self.at].follow(*lines, &arguments).await
            }
        };
        Ok(vec![response])
    }

    /// Brings every replica up to date with a linearizable read. A watch starts from its replica's state,
    /// which may otherwise lag behind an acknowledged write.
    async fn catch_up(&self) -> Result<(), String> {
        for at in 0..self.raws.len() {
            let read = self
                .raw_call(at, "Range", "key: \"none\" count_only: true")
                .await?;
            // A denied read was also checked against the current state.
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

    async fn call(&mut self, method: &str, message: &str, mode: CallMode) -> Result<Vec<Response>, String> {
        match mode {
            CallMode::Once => {
                let response = self.raw_call(self.at, method, message).await?;
                Ok(vec![flatten_result(&response)])
            }
            CallMode::Every => {
                let mut responses = Vec::new();
                for at in 0..self.raws.len() {
                    responses.push(flatten_result(&self.raw_call(at, method, message).await?));
                }
                Ok(responses)
            }
            CallMode::UntilGone | CallMode::UntilPresent => {
                let until = Instant::now() + POLL_TIMEOUT;
                loop {
                    let response = flatten_result(&self.raw_call(self.at, method, message).await?);
                    let is_present = response.get("count").is_some();
                    if is_present == (mode == CallMode::UntilPresent) || Instant::now() > until {
                        return Ok(vec![response]);
                    }
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    async fn raw_call(
        &self,
        at: usize,
        method: &str,
        text: &str,
    ) -> Result<Result<DynamicMessage, Status>, String> {
        let method = message::method(method).ok_or("no such call")?;
        let request = message::parse(method.input(), &expand(text, &self.names)?)?;
        let token = self.token.as_deref();
        Ok(self.raws[at].call(&method, request, token).await)
    }

    fn stream(&mut self, name: &str) -> Result<&mut Stream, String> {
        self.streams
            .get_mut(name)
            .ok_or_else(|| format!("no stream is called {name}"))
    }

    fn expanded(&self, arguments: &[String]) -> Result<Vec<String>, String> {
        arguments
            .iter()
            .map(|argument| expand(argument, &self.names))
            .collect()
    }
}
