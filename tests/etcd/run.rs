//! Runs a script against both servers, and compares their responses after each step.
//!
//! Both servers run each step concurrently. At the end, all keys are compared at the most recent readable
//! revisions. The first differences are reported in full, with the operation and both responses.

use std::fmt::Write;
use std::path::Path;
use std::time::Instant;

use crate::answer::{Response, difference};
use crate::known::KnownDifferences;
use crate::script::{self, Step};
use crate::servers::{Route, Servers, compares_etcd_with_itself};
use crate::side::Side;

/// The number of differences that are printed. Later ones are often consequences of the first.
const PRINTED_MAX: usize = 8;
/// The maximum number of recent revisions that are compared at the end.
const REVISIONS_MAX: i64 = 400;

/// If this variable is `1`, every operation is printed with etcd's response.
const SHOW: &str = "QUORATE_ETCD_SHOW";

/// Both servers, and the differences found so far.
pub(crate) struct Run {
    servers: Servers,
    etcd: Side,
    quorate: Side,
    known_differences: KnownDifferences,
    steps: usize,
    differences: Vec<String>,
    /// The latest revision that etcd has reported.
    revision: i64,
    /// etcd's latest response.
    last: Response,
    began: Instant,
    shows: bool,
}

impl Run {
    pub(crate) async fn start(area: &str, programs: &Path) -> Result<Self, String> {
        Self::with_etcdctl(area, programs, programs, Route::Direct).await
    }

    /// Like `start`, with the etcdctl from the directory `etcdctl`.
    pub(crate) async fn with_etcdctl(
        area: &str,
        programs: &Path,
        etcdctl: &Path,
        route: Route,
    ) -> Result<Self, String> {
        let mut servers = Servers::start(programs).await?;
        if route == Route::Proxy {
            servers.add_proxy().await;
        }
        Ok(Self {
            etcd: Side::new(&servers.etcd(), etcdctl),
            quorate: Side::new(&servers.other(), etcdctl),
            known_differences: KnownDifferences::of(area)?,
            servers,
            steps: 0,
            differences: Vec::new(),
            revision: 0,
            last: Response::default(),
            began: Instant::now(),
            shows: std::env::var_os(SHOW).is_some_and(|value| value == "1"),
        })
    }

    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns etcd's response to the last step.
    pub(crate) fn last(&self) -> &Response {
        &self.last
    }

    pub(crate) fn differs(&self) -> bool {
        !self.differences.is_empty()
    }

    /// Runs a step on both servers and compares the responses.
    pub(crate) async fn perform(&mut self, step: &Step) {
        self.steps += 1;
        let (mut etcd, quorate) = tokio::join!(self.etcd.perform(step), self.quorate.perform(step));
        let etcd = etcd.swap_remove(0);
        let revision = etcd
            .get("header.revision")
            .or_else(|| etcd.get("body.header.revision"))
            .and_then(|revision| revision.parse().ok());
        self.revision = self.revision.max(revision.unwrap_or_default());
        if let Some(wrong) = ["missing", "script"].iter().find_map(|path| etcd.get(path)) {
            self.record_difference(
                step,
                &format!("the script is wrong, etcd itself does not do this ({wrong})"),
                &[],
            );
        }
        let first = quorate[0].clone().mask_responder();
        for (number, other) in (2..).zip(&quorate[1..]) {
            if let Some(printed) = difference(&first, &other.clone().mask_responder()) {
                let what = format!("replica 1 (-) and replica {number} (+) differ");
                self.record_difference(step, &what, &printed);
            }
        }
        if let Some(printed) = difference(&etcd.clone().masked(), &first.masked())
            && !self.known_differences.is_known(&step.text, &printed)
        {
            self.record_difference(step, "etcd (-) and Quorate (+) differ", &printed);
        }
        if self.shows {
            println!("{}\n{}", step.text, etcd.print().join("\n"));
        }
        self.last = etcd;
    }

    fn record_difference(&mut self, step: &Step, what: &str, printed: &[String]) {
        let mut text = String::new();
        // Writing into a string does not fail.
        let _ = writeln!(
            text,
            "step {}, line {}: {what}:\n    {}",
            self.steps, step.line, step.text
        );
        for line in printed {
            let _ = writeln!(text, "    {line}");
        }
        self.differences.push(text);
    }

    /// Runs all steps of a script.
    pub(crate) async fn script(&mut self, script: &str) -> Result<(), String> {
        for step in script::parse(script)? {
            self.perform(&step).await;
        }
        Ok(())
    }

    /// Compares all keys, at the current revision and at past ones.
    pub(crate) async fn compare_all(&mut self) -> Result<(), String> {
        let all = r#"every Range key: "\0" range_end: "\0""#;
        self.perform(&script::call(all.to_owned())?).await;
        for revision in (1..=self.revision)
            .rev()
            .take(usize::try_from(REVISIONS_MAX).unwrap_or(0))
        {
            let step = script::call(format!(r#"Range key: "\0" range_end: "\0" revision: {revision}"#))?;
            self.perform(&step).await;
            if self.last.get("code").is_some() {
                // This revision is compacted, and so are all earlier ones.
                break;
            }
        }
        Ok(())
    }

    /// Compares all stored data, and returns a report of the differences, if there are any.
    pub(crate) async fn finish(mut self, what: &str) -> Result<(), String> {
        self.compare_all().await?;
        let unmet = match compares_etcd_with_itself() {
            true => Vec::new(),
            false => self.known_differences.unmet(),
        };
        let mut report = String::new();
        for difference in self.differences.iter().take(PRINTED_MAX) {
            let _ = writeln!(report, "{difference}");
        }
        if let Some(more) = self.differences.len().checked_sub(PRINTED_MAX + 1) {
            let _ = writeln!(report, "and {} more differences", more + 1);
        }
        for known in unmet {
            let _ = writeln!(
                report,
                "the listed difference did not occur for\n    {}\n",
                known.operation
            );
        }
        drop(self.servers);
        println!(
            "{what}: {} steps, {:.1} s",
            self.steps,
            self.began.elapsed().as_secs_f64()
        );
        match report.is_empty() {
            true => Ok(()),
            false => Err(report),
        }
    }
}
