//! Parses the `log` setting into a filter for `tracing-subscriber`.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Levels for libraries that the user's filter does not name. openraft is off, because it warns dozens of
/// times a second while a replica is down; Quorate logs that once.
const LIBRARY_LEVELS: [(&str, &str); 4] = [
    ("openraft", "off"),
    ("sled", "warn"),
    ("h2", "warn"),
    ("hyper", "warn"),
];
/// Other crates that log. Any other bare word in a filter is taken for a mistyped level.
const TARGETS: [&str; 6] = ["quorate", "tonic", "tower", "tokio", "rustls", "axum"];
/// Crates that no longer log, but that existing settings may name.
const RETIRED_TARGETS: [&str; 2] = ["raft_log", "chunked_wal"];

/// Checks the user's filter and completes it. Targets that it does not mention log at `info`.
pub fn parse(text: &str) -> Result<String, String> {
    let invalid = || {
        "choose error, warn, info, debug, trace or off, or a list such as info,quorate_replica=debug"
            .to_owned()
    };
    let libraries = LIBRARY_LEVELS.map(|(library, _)| library);
    let mut default = LevelFilter::INFO;
    let mut directives = Vec::new();
    let parts = text.split(',').map(str::trim);
    for directive in parts.filter(|part| !part.is_empty()) {
        let target = |name: &str| name.trim().replace('-', "_").to_ascii_lowercase();
        let mut known = TARGETS.iter().chain(&RETIRED_TARGETS).chain(&libraries);
        let is_known = known.any(|known| target(directive).starts_with(known));
        match (directive.split_once('='), level(directive)) {
            (_, Some(level)) => default = level,
            // A filter on spans or fields.
            _ if directive.contains('[') => directives.push(directive.to_owned()),
            (Some((name, value)), _) if !name.is_empty() => {
                directives.push(format!("{}={}", target(name), level(value).ok_or_else(invalid)?));
            }
            (None, _) if is_known && !directive.contains(' ') => directives.push(target(directive)),
            _ => return Err(invalid()),
        }
    }
    for (library, level) in LIBRARY_LEVELS {
        if !directives.iter().any(|directive| directive.starts_with(library)) {
            directives.push(format!("{library}={level}"));
        }
    }
    let filter = format!("{default},{}", directives.join(","));
    EnvFilter::try_new(&filter).map_err(|_| invalid())?;
    Ok(filter)
}

fn level(text: &str) -> Option<LevelFilter> {
    match text.trim().to_ascii_lowercase().as_str() {
        "warning" => Some(LevelFilter::WARN),
        // etcd's levels above error.
        "panic" | "fatal" => Some(LevelFilter::ERROR),
        "" => None,
        level => level.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_normalized_or_rejected() {
        let library_levels = "openraft=off,sled=warn,h2=warn,hyper=warn";
        let cases = [
            ("info", Some("info")),
            ("DEBUG", Some("debug")),
            ("Warning", Some("warn")),
            ("off", Some("off")),
            ("", Some("info")),
            (
                "warn, quorate-replica = DEBUG,",
                Some("warn,quorate_replica=debug"),
            ),
            ("quorate_replica=debug", Some("info,quorate_replica=debug")),
            ("off,quorate_replica", Some("off,quorate_replica")),
            ("raft_log", Some("info,raft_log")),
            ("verbose", None),
            ("inf", None),
            ("info debug", None),
            ("info,quorate=loud", None),
            ("quorate=", None),
            ("==", None),
        ];
        for (text, want) in cases {
            let want = want.map(|want| format!("{want},{library_levels}"));
            assert_eq!(parse(text).ok(), want, "{text:?}");
        }
        assert!(!parse("openraft=debug").unwrap().contains("openraft=off"));
    }
}
