//! Runs a script of API calls against etcd and Quorate, and compares their responses after each step.
//!
//! Both servers run each step concurrently. At the end, all keys are compared at the most recent readable
//! revisions. The first differences are reported in full, with the operation and both responses.

use std::fmt::Write;
use std::path::Path;
use std::time::Instant;

use crate::known_differences::KnownDifferences;
use crate::response::{Response, diff};
use crate::runner::ScriptRunner;
use crate::script::{self, Step};
use crate::servers::{Route, Servers, compares_etcd_with_itself};

/// The number of differences that are printed. Later ones are often consequences of the first.
const PRINTED_MAX: usize = 8;
/// The maximum number of recent revisions that are compared at the end.
const REVISIONS_MAX: usize = 400;

/// If this variable is `1`, every operation is printed with etcd's response.
const PRINT_STEPS_VAR: &str = "QUORATE_ETCD_SHOW";

pub(crate) struct Comparison {
    servers: Servers,
    etcd: ScriptRunner,
    quorate: ScriptRunner,
    known_differences: KnownDifferences,
    steps: usize,
    differences: Vec<String>,
    /// The latest revision that etcd has reported.
    revision: i64,
    last_etcd_response: Response,
    began: Instant,
    prints_steps: bool,
}

impl Comparison {
    pub(crate) async fn start(
        area: &str,
        etcd_dir: &Path,
        etcdctl_dir: &Path,
        route: Route,
    ) -> Result<Self, String> {
        let mut servers = Servers::start(etcd_dir).await?;
        if route == Route::Proxy {
            servers.add_proxy().await;
        }
        Ok(Self {
            etcd: ScriptRunner::new(&servers.etcd_endpoints(), etcdctl_dir),
            quorate: ScriptRunner::new(&servers.quorate_endpoints(), etcdctl_dir),
            known_differences: KnownDifferences::for_area(area)?,
            servers,
            steps: 0,
            differences: Vec::new(),
            revision: 0,
            last_etcd_response: Response::default(),
            began: Instant::now(),
            prints_steps: std::env::var_os(PRINT_STEPS_VAR).is_some_and(|value| value == "1"),
        })
    }

    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    pub(crate) fn last_etcd_response(&self) -> &Response {
        &self.last_etcd_response
    }

    pub(crate) fn has_differences(&self) -> bool {
        !self.differences.is_empty()
    }

    pub(crate) async fn run_step(&mut self, step: &Step) {
        self.steps += 1;
        let (mut etcd, quorate) = tokio::join!(self.etcd.run_step(step), self.quorate.run_step(step));
        let etcd = etcd.swap_remove(0);
        let revision = etcd
            .get("header.revision")
            .or_else(|| etcd.get("body.header.revision"))
            .and_then(|revision| revision.parse().ok());
        self.revision = self.revision.max(revision.unwrap_or_default());
        // The harness adds these fields if an expected item did not arrive, or if the step is invalid.
        if let Some(error) = ["missing", "script"].iter().find_map(|path| etcd.get(path)) {
            self.record_difference(
                step,
                &format!("the script fails even against etcd ({error})"),
                &[],
            );
        }
        let first = quorate[0].clone().mask_responder();
        for (number, other) in (2..).zip(&quorate[1..]) {
            if let Some(printed) = diff(&first, &other.clone().mask_responder()) {
                let what = format!("replica 1 (-) and replica {number} (+) differ");
                self.record_difference(step, &what, &printed);
            }
        }
        if let Some(printed) = diff(&etcd.clone().masked(), &first.masked())
            && !self.known_differences.is_known(&step.text, &printed)
        {
            self.record_difference(step, "etcd (-) and Quorate (+) differ", &printed);
        }
        if self.prints_steps {
            println!("{}\n{}", step.text, etcd.print().join("\n"));
        }
        self.last_etcd_response = etcd;
    }

    fn record_difference(&mut self, step: &Step, what: &str, printed: &[String]) {
        let (number, line) = (self.steps, step.line);
        let mut text = format!("step {number}, line {line}: {what}:\n    {}\n", step.text);
        for line in printed {
            let _ = writeln!(text, "    {line}");
        }
        self.differences.push(text);
    }

    /// Compares all keys at the current and past revisions. The step prefix `every` calls every replica.
    async fn compare_all_keys(&mut self) -> Result<(), String> {
        let all = r#"every Range key: "\0" range_end: "\0""#;
        self.run_step(&script::parse_step(all)?).await;
        for revision in (1..=self.revision).rev().take(REVISIONS_MAX) {
            let step = script::parse_step(&format!(
                r#"Range key: "\0" range_end: "\0" revision: {revision}"#
            ))?;
            self.run_step(&step).await;
            if self.last_etcd_response.get("code").is_some() {
                // This revision is compacted, and so are all earlier ones.
                break;
            }
        }
        Ok(())
    }

    /// Compares all stored data, and returns a report of the differences, if there are any.
    pub(crate) async fn finish(mut self, what: &str) -> Result<(), String> {
        self.compare_all_keys().await?;
        let unseen = if compares_etcd_with_itself() {
            Vec::new()
        } else {
            self.known_differences.unseen()
        };
        let mut report = String::new();
        for difference in self.differences.iter().take(PRINTED_MAX) {
            let _ = writeln!(report, "{difference}");
        }
        if let Some(more) = self.differences.len().checked_sub(PRINTED_MAX + 1) {
            let _ = writeln!(report, "and {} more differences", more + 1);
        }
        for known in unseen {
            let _ = writeln!(
                report,
                "an expected difference did not occur for\n    {}\n",
                known.operation
            );
        }
        drop(self.servers);
        println!(
            "{what}: {} steps, {:.1} s",
            self.steps,
            self.began.elapsed().as_secs_f64()
        );
        if report.is_empty() { Ok(()) } else { Err(report) }
    }
}
