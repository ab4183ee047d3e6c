//! Runs the `--on-change` hook for each change of this host's election state, in order and in the background.

use std::process::Command;
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::process::Children;
use super::{cleanup, command};
use crate::settings::Settings;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CandidateState {
    Active,
    Standby,
    /// The candidate cannot take the role.
    Fault,
    Stopped,
}

impl CandidateState {
    fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Standby => "standby",
            Self::Fault => "fault",
            Self::Stopped => "stopped",
        }
    }
}

#[derive(Debug)]
pub(super) struct Notifier {
    hooks: UnboundedSender<(Command, Duration)>,
    state: Option<CandidateState>,
}

impl Notifier {
    /// Returns the notifier and a future that runs its hooks until it is dropped and all hooks have finished.
    pub(super) fn new(children: &Children) -> (Self, impl Future<Output = ()>) {
        let (hooks, mut queue) = unbounded_channel();
        let running = async move {
            while let Some((hook, timeout)) = queue.recv().await {
                if let Err(error) = cleanup::run_hook("--on-change", hook, timeout, children).await {
                    tracing::warn!("{error}");
                }
            }
        };
        (Self { hooks, state: None }, running)
    }

    pub(super) fn notify(&mut self, settings: &Settings, state: CandidateState, fencing_token: Option<u64>) {
        if self.state.replace(state) != Some(state)
            && let Some(script) = &settings.on_change
        {
            let mut hook = command::shell(&settings.service, script, fencing_token);
            hook.arg(state.name());
            // The receiver lives as long as this sender.
            let _ = self.hooks.send((hook, settings.service.hook_timeout));
        }
    }
}
