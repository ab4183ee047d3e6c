//! `quorate fork`: turns copies of a cluster's data directories into a new, independent cluster.

use std::path::PathBuf;

use quorate::MemberName;
use quorate::unstable::recovery::{ForkError, RecoverError, Recovery};
use quorate_types::format_error_chain;
use serde::Serialize;

use crate::exit::Failure;
use crate::output::text::escape_control_chars;
use crate::output::{Format, Output, print_note};
use crate::recover;

const AFTER_HELP: &str = "\
Use this on copied data directories, as in a restore drill. Stop the copies, run this on each with the same
--from and --replicas, and start them with that --replicas value. They get a new cluster id, and contact only those addresses.

The new cluster gets the data of one copy. To lose the fewest writes, run this without --yes on each, and
choose the copy whose log ends at the highest term and, among those, at the highest index.

Example:
  quorate fork --from a --name b --replicas a=10.1.0.1,b=10.1.0.2,c=10.1.0.3 --data-dir /var/lib/quorate/data --yes";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// The replica whose copy provides the data
    #[arg(long, value_name = "NAME")]
    from: String,
    /// The name of this replica
    #[arg(long, value_name = "NAME")]
    name: String,
    /// All replicas of the new cluster, as for `serve`; none may keep its address of the original cluster
    #[arg(long, value_name = "LIST")]
    replicas: String,
    /// The copied data directory of this replica
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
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
    let parse_name = |name: &str| MemberName::new(name).map_err(|error| Failure::Usage(error.to_string()));
    let (name, source) = (parse_name(&arguments.name)?, parse_name(&arguments.from)?);
    let members = quorate_config::parse_replicas(&arguments.replicas, None);
    let members = members.map_err(|why| Failure::Usage(format!("--replicas: {why}")))?;
    let copy = Recovery::open(&arguments.data_dir, &name).map_err(|error| match error {
        RecoverError::Empty { path } if name != source => Failure::Failed(format!(
            "{} holds no log entries, as after an earlier fork; start the replica, which then joins {source}",
            path.display()
        )),
        _ => recover::to_failure(&error),
    })?;
    let last = copy.last();
    print_note(&format!(
        "{name} leaves cluster {} for a new cluster with the data of {source}; its own log ends at index {} of term {}",
        copy.identity().cluster,
        last.index,
        last.term
    ));
    if !arguments.yes && !recover::confirm()? {
        return Err(Failure::Usage(
            "nothing was changed; add --yes to fork this directory".to_owned(),
        ));
    }
    let copy = copy.keep_history(arguments.keep_history);
    let forked = copy.fork(&members, &source).await.map_err(|error| match &error {
        ForkError::Recover(error) => recover::to_failure(error),
        _ => Failure::Usage(format_error_chain(&error)),
    })?;
    let view = ForkResult {
        name: name.to_string(),
        from: source.to_string(),
        cluster_id: forked.cluster.map(|cluster| cluster.to_string()),
        kept: forked.kept.map(|kept| kept.display().to_string()),
    };
    let format = arguments.output;
    Output { format }.print(&view, || view.show())
}

#[derive(Debug, Serialize)]
struct ForkResult {
    name: String,
    from: String,
    /// The new cluster's id, which only the `--from` replica knows.
    cluster_id: Option<String>,
    /// Where the copied data was moved.
    kept: Option<String>,
}

impl ForkResult {
    fn show(&self) -> String {
        let Self { name, from, .. } = self;
        let mut line = match &self.cluster_id {
            Some(cluster) => format!("{name} is the first member of the new cluster {cluster}"),
            None => format!("{name} is empty, and joins the new cluster of {from} when both run"),
        };
        if let Some(kept) = &self.kept {
            line += &format!("; the copied data is kept in {kept}");
        }
        escape_control_chars(&line) + "\n"
    }
}
