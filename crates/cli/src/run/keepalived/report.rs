//! Lists the statements of a keepalived.conf that the translation does not apply as written.
//!
//! A statement counts as left out until a printed role claims it, so no path of the translator can drop one silently.

use std::collections::{BTreeMap, BTreeSet};

use super::syntax::Statement;

/// Texts with their line numbers.
pub(super) type Notes = BTreeSet<(usize, String)>;

/// What has become of each statement, by its id.
#[derive(Default)]
pub(super) struct Report {
    applied: BTreeSet<usize>,
    /// Why a statement is left out. A reason overrules `applied`.
    reasons: BTreeMap<usize, String>,
    /// How a statement behaves differently, if it is applied.
    differences: BTreeMap<usize, Vec<String>>,
}

impl Report {
    /// Records that the output has the statement. This does not cover the statements of its block.
    pub(super) fn apply(&mut self, statement: &Statement) {
        self.applied.insert(statement.id);
    }

    /// `why` continues a sentence that starts with the statement's keyword.
    pub(super) fn leave_out(&mut self, statement: &Statement, why: impl Into<String>) {
        self.reasons.insert(statement.id, why.into());
    }

    /// Leaves out a statement that the translator does not understand.
    pub(super) fn skip(&mut self, statement: &Statement) {
        self.leave_out(statement, skip_reason(statement.keyword()));
    }

    pub(super) fn differs(&mut self, statement: &Statement, text: impl Into<String>) {
        self.differences
            .entry(statement.id)
            .or_default()
            .push(text.into());
    }

    pub(super) fn notes(&self, statements: &[Statement]) -> Notes {
        let mut notes = Notes::new();
        self.add_notes(statements, false, &mut notes);
        notes
    }

    /// The note on a block that is left out covers its statements, so only those with their own reason get another.
    fn add_notes(&self, statements: &[Statement], is_covered: bool, notes: &mut Notes) {
        for statement in statements {
            let reason = self.reasons.get(&statement.id).map(String::as_str);
            let is_applied = reason.is_none() && self.applied.contains(&statement.id);
            let mut add = |text: String| notes.insert((statement.line, text));
            // Only the keyword is named, also of `$NAME=VALUE`, because the rest may be a password.
            let keyword = statement.keyword().split('=').next().unwrap_or_default();
            if is_applied {
                for text in self.differences.get(&statement.id).into_iter().flatten() {
                    add(text.clone());
                }
                if statement.words.iter().any(|word| word.contains("${_")) {
                    add(format!(
                        "{keyword} has a parameter of keepalived, which is not expanded"
                    ));
                }
            } else if reason.is_some() || !is_covered {
                add(format!(
                    "{keyword} {}",
                    reason.unwrap_or("is left out: no translated role uses it")
                ));
            }
            self.add_notes(&statement.block, !is_applied, notes);
        }
    }
}

pub(super) fn skip_reason(keyword: &str) -> &'static str {
    let starts_with = |prefixes: &[&str]| prefixes.iter().any(|prefix| keyword.starts_with(prefix));
    match keyword {
        "state" => "is not needed: every candidate starts as a standby",
        "router_id" => "is not needed: a candidate's name is its host name",
        "authentication" => "is not translated: use --tls-ca and --user",
        "user" | "script_user" => "is not supported: scripts run as the user of `quorate run`",
        "include" => "is not supported: copy the included files into this one",
        "virtual_routes" | "virtual_rules" => {
            "is not supported: add them in on_active, and remove them in on_standby"
        }
        "interval" | "timeout" | "fall" | "rise" | "weight" | "interface" | "priority"
        | "virtual_router_id" | "preempt_delay" | "advert_int" | "unicast_src_ip" | "unicast_peer" => {
            "is left out: its value is invalid or not supported"
        }
        _ if starts_with(&["unicast_", "mcast_", "vrrp_mcast_"]) => {
            "is not needed: --seeds names the replicas"
        }
        _ if keyword.contains("garp") || keyword.contains("gna_") => {
            "is not needed: the holder announces its addresses"
        }
        _ if starts_with(&["smtp_", "notification_email"]) => "is not supported: send mail from on_change",
        _ if starts_with(&["virtual_server", "lvs_"]) => "is not supported: Quorate does not configure IPVS",
        _ if starts_with(&["@", "$", "~"]) => {
            "is not supported: expand conditions and parameters for this host first"
        }
        _ => "is not supported",
    }
}
