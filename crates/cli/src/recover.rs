//! `quorate recover`: explains the consequences, asks for confirmation, and makes a new cluster from one
//! replica.

use std::io::{self, BufRead, IsTerminal};
use std::path::PathBuf;

use quorate::unstable::recovery::{RecoverError, Recovered, Recovery};
use quorate::{MemberConfig, MemberName};
use quorate_types::format_error_chain;
use serde::Serialize;

use crate::exit::Failure;
use crate::output::text::escape_control_chars;
use crate::output::{Format, Output, print_note};

const AFTER_HELP: &str = "\
Use this only when a majority of the replicas is lost permanently, so that no leader can be elected. It turns the data
directory of one survivor into a new cluster of one member, with everything in its log. Stop the replica first.
The new cluster raises its revision and compacts the history, so that clients that resume a watch read the keys again.

If several replicas survived, run this without --yes on each, and choose the one whose log ends at the highest term and,
among those, at the highest index. The old members can never rejoin with their data: give them empty directories.

Example:
  quorate recover --force-new-cluster --data-dir /var/lib/quorate/data --name b --yes
  quorate serve --data-dir /var/lib/quorate/data --name b --replicas a=10.0.0.1,b=10.0.0.2,c=10.0.0.3 \\
    --secret-file quorate.secret";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// Confirm that the old cluster is abandoned
    #[arg(long, required = true)]
    force_new_cluster: bool,
    /// The data directory of the surviving replica
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The name of that replica
    #[arg(long, value_name = "NAME")]
    name: String,
    /// The replica's new address, if it has changed, as one entry of `serve --replicas`
    #[arg(long, value_name = "NAME=HOST")]
    replicas: Option<String>,
    /// Accept a damaged directory, and keep its data up to the first entry that cannot be read
    #[arg(long)]
    salvage: bool,
    /// Keep the revision and the history. A client that resumes a watch can then miss writes
    #[arg(long)]
    keep_history: bool,
    /// Do not ask for confirmation; required without a terminal
    #[arg(long)]
    yes: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let name = MemberName::new(&arguments.name).map_err(|error| Failure::Usage(error.to_string()))?;
    let entry = arguments
        .replicas
        .as_deref()
        .map(|list| parse_own_entry(list, &name))
        .transpose()?;
    let recovery = open(&arguments, &name)?;
    for line in describe_consequences(&recovery) {
        print_note(&line);
    }
    if !arguments.yes && !confirm()? {
        return Err(Failure::Usage(
            "nothing was changed; add --yes to create the new cluster".to_owned(),
        ));
    }
    let last = recovery.last();
    let recovered = recovery
        .keep_history(arguments.keep_history)
        .run(entry.as_ref())
        .await;
    let recovered = recovered.map_err(|error| to_failure(&error))?;
    let view = RecoveredView::of(&recovered, last.index.0);
    let format = arguments.output;
    Output { format }.print(&view, || view.show())
}

fn open(arguments: &Arguments, name: &MemberName) -> Result<Recovery, Failure> {
    let (opened, advice) = match arguments.salvage {
        true => (
            Recovery::salvage(&arguments.data_dir, name),
            "use another replica's directory, or restore a backup into a new one",
        ),
        false => (
            Recovery::open(&arguments.data_dir, name),
            "add --salvage to keep what can be read",
        ),
    };
    opened.map_err(|error| match &error {
        RecoverError::Open(cause) if cause.is_damage() => {
            Failure::Failed(format!("{}; {advice}", format_error_chain(&error)))
        }
        _ => to_failure(&error),
    })
}

fn parse_own_entry(list: &str, name: &MemberName) -> Result<MemberConfig, Failure> {
    let entries = quorate_config::parse_replicas(list, None)
        .map_err(|why| Failure::Usage(format!("--replicas: {why}")))?;
    match <[MemberConfig; 1]>::try_from(entries) {
        Ok([entry]) if entry.name == *name => Ok(entry),
        _ => Err(Failure::Usage(format!(
            "--replicas: list {name} alone; the new cluster has one member, and others join it later"
        ))),
    }
}

fn describe_consequences(recovery: &Recovery) -> Vec<String> {
    let (identity, log, last) = (recovery.identity(), recovery.log(), recovery.last());
    let others: Vec<String> = recovery
        .members()
        .iter()
        .filter(|member| member.node != identity.node)
        .map(|member| member.name.to_string())
        .collect();
    let others = if others.is_empty() {
        "the other members, if there were any,".to_owned()
    } else {
        others.join(" and ")
    };
    let committed = log.committed.map_or(0, |committed| committed.index.0);
    let uncommitted = match last.index.0.saturating_sub(committed) {
        0 => String::new(),
        uncommitted => {
            format!("; the last {uncommitted} entries may not have been committed, but they will be applied")
        }
    };
    let salvage = recovery.salvage_report();
    let log_name = if salvage.is_some() {
        "the readable part of its log"
    } else {
        "its log"
    };
    let mut lines = vec![
        format!(
            "{} (node {}) of cluster {} becomes the only member of a new cluster; {others} can never take part in it",
            identity.name, identity.node, identity.cluster
        ),
        format!(
            "kept: everything in {log_name}, which ends at index {} of term {}{uncommitted}",
            last.index, last.term
        ),
        "lost: what the other replicas committed without this one; the amount cannot be determined here"
            .to_owned(),
    ];
    if let Some(salvage) = salvage {
        let lost = match salvage.last_known > last.index {
            true => format!(
                "the entries from index {} to {}, and any later one",
                last.index.0 + 1,
                salvage.last_known
            ),
            false => "only any last entry".to_owned(),
        };
        lines.push(format!(
            "lost by damage: {lost} that has left no trace; {}",
            salvage.damage
        ));
    }
    lines
}

/// Asks for confirmation, if there is a terminal.
pub(crate) fn confirm() -> Result<bool, Failure> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return Ok(false);
    }
    print_note("type yes to continue");
    let mut line = String::new();
    stdin
        .lock()
        .read_line(&mut line)
        .map_err(|error| Failure::Failed(format!("cannot read the confirmation: {error}")))?;
    Ok(line.trim().eq_ignore_ascii_case("yes"))
}

pub(crate) fn to_failure(error: &RecoverError) -> Failure {
    match error {
        RecoverError::NoAddress { .. } | RecoverError::OtherName { .. } => {
            Failure::Usage(format_error_chain(error))
        }
        _ => Failure::Failed(format_error_chain(error)),
    }
}

#[derive(Debug, Serialize)]
struct RecoveredView {
    cluster_id: String,
    node_id: u64,
    name: String,
    client_address: String,
    last_index: u64,
    /// Where the old data was moved.
    kept: Option<String>,
}

impl RecoveredView {
    fn of(recovered: &Recovered, last_index: u64) -> Self {
        Self {
            cluster_id: recovered.cluster.to_string(),
            node_id: recovered.member.node.0,
            name: recovered.member.name.to_string(),
            client_address: recovered.member.client_address.clone(),
            last_index,
            kept: recovered.kept.as_ref().map(|kept| kept.display().to_string()),
        }
    }

    fn show(&self) -> String {
        let kept = self
            .kept
            .as_ref()
            .map_or_else(String::new, |kept| format!("; the old data is kept in {kept}"));
        let line = format!(
            "{} is the new cluster {}, with everything up to index {}; start it before the other replicas, which need empty data directories; \
             it serves clients at {}{kept}",
            self.name, self.cluster_id, self.last_index, self.client_address
        );
        escape_control_chars(&line) + "\n"
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::{ClusterId, Member, NodeId};

    use super::*;

    #[test]
    fn replicas_flag_must_name_only_this_replica() {
        let name = MemberName::new("a").unwrap();
        let cases = [
            ("a=host", true),
            ("b=host", false),
            ("a=host,b=other", false),
            ("a", false),
            ("", false),
        ];
        for (list, want) in cases {
            assert_eq!(parse_own_entry(list, &name).is_ok(), want, "{list}");
        }
    }

    #[test]
    fn result_as_text() {
        let mut recovered = Recovered {
            cluster: ClusterId(0xc),
            member: Member {
                node: NodeId(2),
                name: MemberName::new("b").unwrap(),
                client_address: "b:2379".to_owned(),
                ..Member::default()
            },
            kept: None,
        };
        let text = |recovered: &Recovered| RecoveredView::of(recovered, 57).show();
        assert!(text(&recovered).ends_with("clients at b:2379\n"));
        recovered.kept = Some("/data/before-1\u{1b}".into());
        let text = text(&recovered);
        assert!(text.contains("kept in /data/before-1\\u{1b}"), "{text}");
        assert_eq!(text.lines().count(), 1);
    }
}
