//! Decides from the events of the crash-detection connection to a peer whether the peer has died. No I/O.
//!
//! A process counts as dead only if its established link broke, and then the same address and port either
//! refused a connection or answered as a new process of that node. A refusal without an earlier link, a
//! refusal at another address and a timeout prove nothing. A live process must never close its listener; the
//! parent module has the rules for that.

use std::net::SocketAddr;

use quorate_types::BootId;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CrashEvidence {
    link: LinkState,
    dead: Option<BootId>,
    /// The last dial timed out or found the host unreachable.
    last_dial_unanswered: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum LinkState {
    /// No process of the peer has been reached, or the last one is dead.
    #[default]
    None,
    /// The link is up: this process completed the handshake at this address.
    Up(BootId, SocketAddr),
    /// The link to this process broke, and the cause is not known yet.
    Broken(BootId, SocketAddr),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkEvent {
    /// A process, identified by its random `BootId`, completed the handshake at this address.
    Hello(BootId, SocketAddr),
    /// The established link ended: end of file, reset, or no response to probes.
    Disconnected,
    Refused(SocketAddr),
    /// A dial or its handshake timed out, or the host is unreachable.
    Unanswered,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessChange {
    /// This process has certainly ended.
    Died(BootId),
    /// This process counted as dead but has responded, so the evidence is withdrawn.
    Returned(BootId),
}

impl CrashEvidence {
    pub(crate) fn observe(&mut self, event: LinkEvent) -> Option<ProcessChange> {
        self.last_dial_unanswered = event == LinkEvent::Unanswered;
        match event {
            LinkEvent::Unanswered => None,
            LinkEvent::Hello(boot, address) => self.on_hello(boot, address),
            LinkEvent::Disconnected => {
                if let LinkState::Up(boot, address) = self.link {
                    self.link = LinkState::Broken(boot, address);
                }
                None
            }
            LinkEvent::Refused(at) => match self.link {
                LinkState::Broken(boot, address) if address == at => {
                    self.link = LinkState::None;
                    self.dead = Some(boot);
                    Some(ProcessChange::Died(boot))
                }
                _ => None,
            },
        }
    }

    fn on_hello(&mut self, boot: BootId, address: SocketAddr) -> Option<ProcessChange> {
        let before = std::mem::replace(&mut self.link, LinkState::Up(boot, address));
        if self.dead == Some(boot) {
            self.dead = None;
            return Some(ProcessChange::Returned(boot));
        }
        match before {
            // Only the same address counts. A hello from elsewhere may come from a second pod while the first
            // still runs.
            LinkState::Broken(old, at) | LinkState::Up(old, at) if old != boot && at == address => {
                self.dead = Some(old);
                Some(ProcessChange::Died(old))
            }
            _ => None,
        }
    }

    pub(crate) fn is_dead(&self, boot: BootId) -> bool {
        self.dead == Some(boot)
    }

    /// Whether the peer does not respond, without evidence of a crash. It need not have responded since this
    /// replica started.
    pub(crate) fn is_silent(&self) -> bool {
        match self.link {
            LinkState::Broken(..) => true,
            LinkState::None => self.last_dial_unanswered && self.dead.is_none(),
            LinkState::Up(..) => false,
        }
    }

    /// The process that the link is connected to, if it is up.
    pub(crate) fn connected_boot(&self) -> Option<BootId> {
        match self.link {
            LinkState::Up(boot, _) => Some(boot),
            LinkState::None | LinkState::Broken(..) => None,
        }
    }

    /// The address of the broken link. It is dialled first, because only that address can prove a crash.
    pub(crate) fn broken_address(&self) -> Option<SocketAddr> {
        match self.link {
            LinkState::Broken(_, address) => Some(address),
            LinkState::None | LinkState::Up(..) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LinkEvent::{Disconnected, Hello, Refused};
    use super::ProcessChange::{Died, Returned};
    use super::*;

    const A: BootId = BootId(0xa);
    const B: BootId = BootId(0xb);

    fn here() -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], 2382))
    }

    fn elsewhere() -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 9], 2382))
    }

    #[test]
    fn a_peer_is_silent_while_it_neither_responds_nor_refuses() {
        let (up, refused, unanswered) = (Hello(A, here()), Refused(here()), LinkEvent::Unanswered);
        let cases: &[(&[LinkEvent], bool)] = &[
            (&[], false),
            (&[unanswered], true),
            (&[unanswered, refused], false),
            (&[unanswered, up], false),
            (&[up, Disconnected], true),
            (&[up, Disconnected, refused, unanswered], false),
        ];
        for (events, want) in cases {
            let mut evidence = CrashEvidence::default();
            for event in *events {
                evidence.observe(*event);
            }
            assert_eq!(evidence.is_silent(), *want, "{events:?}");
        }
    }

    #[test]
    fn each_event_history_gives_the_right_evidence() {
        let (here, elsewhere) = (here(), elsewhere());
        let cases: &[(&str, &[LinkEvent], &[Option<ProcessChange>], Option<BootId>)] = &[
            (
                "a refusal before any link proves nothing",
                &[Refused(here)],
                &[None],
                None,
            ),
            (
                "a broken link alone proves nothing",
                &[Hello(A, here), Disconnected],
                &[None, None],
                None,
            ),
            (
                "broken, then refused at the same address: dead",
                &[Hello(A, here), Disconnected, Refused(here)],
                &[None, None, Some(Died(A))],
                Some(A),
            ),
            (
                "refused at another address: the name moved, the process may be alive",
                &[Hello(A, here), Disconnected, Refused(elsewhere)],
                &[None, None, None],
                None,
            ),
            (
                "a refusal while the link is up proves nothing",
                &[Hello(A, here), Refused(here)],
                &[None, None],
                None,
            ),
            (
                "the same process reconnects: a network glitch",
                &[Hello(A, here), Disconnected, Hello(A, here)],
                &[None, None, None],
                None,
            ),
            (
                "another process at the same address: the old one is dead",
                &[Hello(A, here), Disconnected, Hello(B, here)],
                &[None, None, Some(Died(A))],
                Some(A),
            ),
            (
                "another process elsewhere: the old one may be alive",
                &[Hello(A, here), Disconnected, Hello(B, elsewhere)],
                &[None, None, None],
                None,
            ),
            (
                "a process that counted as dead responds, so the evidence is withdrawn",
                &[Hello(A, here), Disconnected, Refused(here), Hello(A, here)],
                &[None, None, Some(Died(A)), Some(Returned(A))],
                None,
            ),
            (
                "a crash is reported once",
                &[
                    Hello(A, here),
                    Disconnected,
                    Refused(here),
                    Refused(here),
                    Hello(B, here),
                ],
                &[None, None, Some(Died(A)), None, None],
                Some(A),
            ),
            (
                "the restarted process dies too",
                &[
                    Hello(A, here),
                    Disconnected,
                    Refused(here),
                    Hello(B, here),
                    Disconnected,
                    Refused(here),
                ],
                &[None, None, Some(Died(A)), None, None, Some(Died(B))],
                Some(B),
            ),
        ];
        for (name, events, want, dead) in cases {
            let mut evidence = CrashEvidence::default();
            let got: Vec<_> = events.iter().map(|event| evidence.observe(*event)).collect();
            assert_eq!(&got, want, "{name}");
            assert_eq!(evidence.dead, *dead, "{name}");
        }
    }
}
