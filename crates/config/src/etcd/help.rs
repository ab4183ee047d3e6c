//! The output of `etcd --help`.

use super::table::{GENERAL, Handling, SAFE_TO_IGNORE, SECURITY};

const INTRODUCTION: &str = "\
Usage: etcd [flags]
       quorate etcd [flags]

Runs one Quorate replica with etcd's flags. A flag takes one dash or two, and may start with `experimental-`.
Each flag has an environment variable, such as ETCD_DATA_DIR for --data-dir. QUORATE_* variables configure the
settings that have no etcd flag; see `quorate serve --help`.
";

/// Lists every flag of etcd, and what it means here.
pub fn help() -> String {
    let mut sections = ["Supported", "Ignored (and logged)", "Refused"].map(|title| format!("\n{title}:\n"));
    for row in GENERAL.iter().chain(SECURITY).chain(SAFE_TO_IGNORE) {
        let (section, text) = match row.handling {
            Handling::Setting(setting, _) => (0, format!("sets --{setting} of `quorate serve`")),
            Handling::Custom(meaning) => (0, meaning.to_owned()),
            Handling::Ignored(why) => (1, why.to_owned()),
            Handling::Rejected(why, []) => (2, why.to_owned()),
            Handling::Rejected(why, accepted) => (
                2,
                format!("refused unless the value is {}: {why}", accepted.join(" or ")),
            ),
        };
        for name in row.names() {
            sections[section] += &format!("  --{name}\n");
        }
        sections[section] += &format!("      {text}\n");
    }
    INTRODUCTION.to_owned() + &sections.concat()
}
