//! The output of `etcd --help` and `etcd --version`.

use super::table::{GENERAL, Handling, SATISFIED, SECURITY};

const INTRODUCTION: &str = "\
Usage: etcd [flags]
       quorate etcd [flags]

Runs one Quorate replica with etcd's flags. A flag takes one dash or two, and may start with `experimental-`. The variable
of --data-dir is ETCD_DATA_DIR, and so on. QUORATE_* variables set what etcd has no flag for; see `quorate serve --help`.
";

pub(super) fn help() -> String {
    let mut sections =
        ["Supported", "Ignored, with a line in the log", "Refused"].map(|title| format!("\n{title}:\n"));
    for row in GENERAL.iter().chain(SECURITY).chain(SATISFIED) {
        let (section, text) = match row.handling {
            Handling::Setting(setting, _) => (0, format!("sets --{setting} of `quorate serve`")),
            Handling::Mapped(meaning) => (0, meaning.to_owned()),
            Handling::Ignored(why) => (1, why.to_owned()),
            Handling::Refused(why, []) => (2, why.to_owned()),
            Handling::Refused(why, accepted) => (2, format!("unless it is {}: {why}", accepted.join(" or "))),
        };
        for name in row.names() {
            sections[section] += &format!("  --{name}\n");
        }
        sections[section] += &format!("      {text}\n");
    }
    INTRODUCTION.to_owned() + &sections.concat()
}

/// etcd's four lines, with the release whose API Quorate serves, and then Quorate's own version.
pub(super) fn version() -> String {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {}\nGit SHA: {}\nGo Version: none\nGo OS/Arch: {}/{architecture}\nQuorate: {}\n",
        quorate::ETCD_RELEASE,
        crate::about::commit(),
        std::env::consts::OS,
        env!("CARGO_PKG_VERSION"),
    )
}
