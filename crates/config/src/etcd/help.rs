//! The output of `etcd --help`.

use super::table::{GENERAL, Handling, SAFE_TO_IGNORE, SECURITY};

const INTRODUCTION: &str = "\
Usage: etcd [flags]
       quorate etcd [flags]

Runs one Quorate replica with etcd's flags. A flag takes one dash or two, and may start with `experimental-`. The variable
of --data-dir is ETCD_DATA_DIR, and so on. QUORATE_* variables set what etcd has no flag for; see `quorate serve --help`.
";

/// Lists every flag of etcd, and what it means here.
pub fn help() -> String {
    let mut sections =
        ["Supported", "Ignored, with a line in the log", "Refused"].map(|title| format!("\n{title}:\n"));
    for row in GENERAL.iter().chain(SECURITY).chain(SAFE_TO_IGNORE) {
        let (section, text) = match row.handling {
            Handling::Setting(setting, _) => (0, format!("sets --{setting} of `quorate serve`")),
            Handling::Mapped(meaning) => (0, meaning.to_owned()),
            Handling::Ignored(why) => (1, why.to_owned()),
            Handling::Rejected(why, []) => (2, why.to_owned()),
            Handling::Rejected(why, accepted) => {
                (2, format!("unless it is {}: {why}", accepted.join(" or ")))
            }
        };
        for name in row.names() {
            sections[section] += &format!("  --{name}\n");
        }
        sections[section] += &format!("      {text}\n");
    }
    INTRODUCTION.to_owned() + &sections.concat()
}
