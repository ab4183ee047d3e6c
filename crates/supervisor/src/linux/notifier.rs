//! Runs the `--on-change` hook whenever this candidate's state in the election changes, in order and without
//! delaying the supervisor.

use std::process::Command;
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::process::Children;
use super::{cleanup, command};
use crate::settings::Settings;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Active,
    Standby,
    /// The candidate cannot take the role.
    Fault,
    Stopped,
}

impl State {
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
    state: Option<State>,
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

    pub(super) fn notify(&mut self, settings: &Settings, state: State, token: Option<u64>) {
        if self.state.replace(state) != Some(state)
            && let Some(script) = &settings.on_change
        {
            let mut hook = command::shell(&settings.service, script, token);
            hook.arg(state.name());
            // The receiver lives as long as this sender.
            let _ = self.hooks.send((hook, settings.service.hook_timeout));
        }
    }
}
