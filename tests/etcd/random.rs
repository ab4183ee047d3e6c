//! Random calls on a few keys: ranges with every option, puts, deletes, nested transactions and compactions.
//!
//! The seed and the responses determine the requests. Each call is generated as text, so one that reveals a
//! difference can be pasted into a script. Transactions never use negative revisions, which Quorate
//! intentionally rejects differently (see the file `differences`).

use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::comparison::Comparison;
use crate::response::Response;
use crate::script::parse_step;
use crate::servers::Route;

const CALLS: usize = 600;
/// Adjacent keys, and some extreme ones. There are only six, because etcd's sort is unstable for more than
/// six equal elements.
const KEYS: &[&str] = &["a", "a\\000", "ab", "b", "\\377", "\\377\\377"];
const DEPTH_MAX: usize = 3;

pub(crate) async fn run(seed: u64, etcd_dir: &Path) -> Result<(), String> {
    let mut comparison = Comparison::start("random", etcd_dir, etcd_dir, Route::Direct).await?;
    let mut generator = Generator {
        rng: StdRng::seed_from_u64(seed),
        error_class: ErrorClass::All,
        revision: 1,
        compact_revision: 0,
        rewrites: Vec::new(),
        value_counter: 0,
    };
    for _ in 0..CALLS {
        let text = generator.call();
        comparison.run_step(&parse_step(&text)?).await;
        if comparison.has_differences() {
            // Later calls would differ as a consequence.
            break;
        }
        if puts_after_deleting(comparison.last_etcd_response()) {
            generator.rewrites.push(comparison.revision());
        }
        generator.revision = comparison.revision().max(1);
        let is_compaction =
            text.starts_with("Compact") && comparison.last_etcd_response().get("code").is_none();
        if let Some(revision) = text.strip_prefix("Compact revision: ").filter(|_| is_compaction) {
            generator.compact_revision = revision.parse().unwrap_or_default();
        }
    }
    comparison.finish(&format!("seed {seed}")).await
}

fn puts_after_deleting(response: &Response) -> bool {
    let lines = response.print();
    lines
        .iter()
        .skip_while(|line| !line.contains("response_delete_range.deleted"))
        .any(|line| line.contains("response_put"))
}

/// The kind of rejection that a call may provoke. A transaction has only one kind, because when several
/// apply, etcd and Quorate may report different ones (see the file `differences`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorClass {
    All,
    /// Missing keys. etcd crashes on a put that reuses a value which the same transaction has deleted. It
    /// rejects most such transactions, but not after an open-ended range deletion.
    Keys,
    /// Missing leases.
    Leases,
    /// Compacted or future revisions.
    Revisions,
}

struct Generator {
    rng: StdRng,
    /// The kind of rejection that the current call may provoke.
    error_class: ErrorClass,
    /// The latest revision that etcd has reported.
    revision: i64,
    compact_revision: i64,
    /// The revisions that may have deleted a key and put it again. etcd loses that key in a compaction at such a
    /// revision, and crashes when it is read: <https://github.com/etcd-io/etcd/issues/22376>.
    rewrites: Vec<i64>,
    value_counter: u32,
}

impl Generator {
    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn may_provoke(&self, error_class: ErrorClass) -> bool {
        self.error_class == error_class || self.error_class == ErrorClass::All
    }

    fn call(&mut self) -> String {
        self.error_class = ErrorClass::All;
        match self.rng.random_range(0..100) {
            0..25 => format!("Put {}", self.put()),
            25..45 => {
                let negative = self.chance(3);
                let revision = if negative {
                    "revision: -1".to_owned()
                } else {
                    self.read_revision()
                };
                format!("Range {} {revision}", self.range())
            }
            45..55 => format!("DeleteRange {}", self.delete()),
            55..97 => {
                self.error_class = [ErrorClass::Keys, ErrorClass::Leases, ErrorClass::Revisions]
                    [self.rng.random_range(0..3)];
                format!("Txn {}", self.txn(DEPTH_MAX))
            }
            _ => {
                let mut revision = self
                    .rng
                    .random_range((self.compact_revision - 1).max(1)..=self.revision + 1);
                while self.rewrites.contains(&revision) {
                    revision += 1;
                }
                format!("Compact revision: {revision}")
            }
        }
    }

    fn key(&mut self) -> String {
        format!("key: \"{}\"", self.pick(KEYS))
    }

    /// Returns a key, a range, or an empty range that ends before it begins.
    fn keys(&mut self) -> String {
        let key = self.key();
        match self.rng.random_range(0..10) {
            0..5 => key,
            5..8 => format!("{key} range_end: \"{}\"", self.pick(KEYS)),
            8 => format!("{key} range_end: \"\\000\""),
            _ => "key: \"\\000\" range_end: \"\\000\"".to_owned(),
        }
    }

    fn value(&mut self) -> String {
        self.value_counter += 1;
        match self.rng.random_range(0..4) {
            0 => String::new(),
            1 => "same".to_owned(),
            _ => format!("v{}", self.value_counter),
        }
    }

    /// Returns the revision field of a read: usually none, and sometimes a compacted or future revision.
    fn read_revision(&mut self) -> String {
        if !self.chance(25) {
            return String::new();
        }
        let revision = if self.may_provoke(ErrorClass::Revisions) {
            self.some_revision()
        } else {
            self.rng
                .random_range(self.compact_revision.max(1)..=self.revision)
        };
        format!("revision: {revision}")
    }

    /// Returns a revision within or just outside the readable range.
    fn some_revision(&mut self) -> i64 {
        self.rng
            .random_range((self.compact_revision - 2).max(0)..=self.revision + 1)
    }

    fn range(&mut self) -> String {
        let mut text = self.keys();
        if self.chance(30) {
            text += &format!(" limit: {}", self.rng.random_range(-1..5));
        }
        if self.chance(40) {
            let order = self.pick(&["NONE", "ASCEND", "DESCEND"]);
            let target = self.pick(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"]);
            text += &format!(" sort_order: {order} sort_target: {target}");
        }
        for option in ["keys_only", "count_only", "serializable"] {
            if self.chance(15) {
                text += &format!(" {option}: true");
            }
        }
        for bound in [
            "min_mod_revision",
            "max_mod_revision",
            "min_create_revision",
            "max_create_revision",
        ] {
            if self.chance(10) {
                text += &format!(" {bound}: {}", self.some_revision());
            }
        }
        text
    }

    fn put(&mut self) -> String {
        let mut text = self.key();
        let ignores_value = self.may_provoke(ErrorClass::Keys) && self.chance(15);
        if !ignores_value || self.chance(10) {
            text += &format!(" value: \"{}\"", self.value());
        }
        if ignores_value {
            text += " ignore_value: true";
        }
        if self.may_provoke(ErrorClass::Keys) && self.chance(15) {
            text += " ignore_lease: true";
        }
        if self.chance(40) {
            text += " prev_kv: true";
        }
        if self.may_provoke(ErrorClass::Leases) && self.chance(4) {
            text += " lease: 404";
        }
        text
    }

    fn delete(&mut self) -> String {
        let keys = self.keys();
        let mut text = match self.error_class {
            ErrorClass::Keys if keys.ends_with("\\000\"") => self.key(),
            _ => keys,
        };
        if self.chance(40) {
            text += " prev_kv: true";
        }
        text
    }

    fn txn(&mut self, depth: usize) -> String {
        let mut text = String::new();
        for _ in 0..self.rng.random_range(0..3) {
            text += &format!("compare {{ {} }} ", self.compare());
        }
        for branch in ["success", "failure"] {
            for _ in 0..self.rng.random_range(0..4) {
                text += &format!("{branch} {{ {} }} ", self.op(depth));
            }
        }
        text
    }

    fn op(&mut self, depth: usize) -> String {
        match self.rng.random_range(0..10) {
            0..3 => {
                let read_revision = self.read_revision();
                format!("request_range {{ {} {read_revision} }}", self.range())
            }
            3..7 => format!("request_put {{ {} }}", self.put()),
            7..9 => format!("request_delete_range {{ {} }}", self.delete()),
            _ if depth > 1 => format!("request_txn {{ {} }}", self.txn(depth - 1)),
            _ => format!("request_put {{ {} }}", self.put()),
        }
    }

    fn compare(&mut self) -> String {
        let keys = self.keys();
        let result = self.pick(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]);
        let (target, operand) = match self.rng.random_range(0..5) {
            0 => ("VERSION", format!("version: {}", self.rng.random_range(0..4))),
            1 => ("CREATE", format!("create_revision: {}", self.some_revision())),
            2 => ("MOD", format!("mod_revision: {}", self.some_revision())),
            3 => ("VALUE", format!("value: \"{}\"", self.value())),
            _ => ("LEASE", "lease: 0".to_owned()),
        };
        format!("{keys} result: {result} target: {target} {operand}")
    }
}
