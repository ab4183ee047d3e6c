//! Removes the namespaces that killed tests left behind.
//!
//! Only namespaces of this kit are removed, and only if the process that created them has ended.

use super::command::{ip, output};

/// The prefix of this kit's namespace names. The creator's process id follows it.
pub(super) const PREFIX: &str = "quorate-";

/// A namespace that cannot be removed is left for the next call.
pub(super) fn remove_stale() {
    let Ok(listed) = output("ip", &["netns", "list"]) else {
        return;
    };
    let is_alive = |pid: u32| std::path::Path::new(&format!("/proc/{pid}")).exists();
    for name in stale_names(&listed, is_alive) {
        let _ = ip(&["netns", "del", &name]);
    }
}

/// Returns the names in the output of `ip netns list` whose creator has ended.
fn stale_names(listed: &str, is_alive: impl Fn(u32) -> bool) -> Vec<String> {
    let creator = |name: &str| name.strip_prefix(PREFIX)?.split('-').next()?.parse::<u32>().ok();
    let names = listed.lines().filter_map(|line| line.split_whitespace().next());
    names
        .filter(|name| creator(name).is_some_and(|pid| !is_alive(pid)))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_namespaces_of_dead_processes_are_stale() {
        let listed = "quorate-7-0-hub\nquorate-7-0-1 (id: 3)\nquorate-8-0-hub\nquorate-x-0\nother-7-0\n\n7\n";
        assert_eq!(
            stale_names(listed, |pid| pid == 8),
            ["quorate-7-0-hub", "quorate-7-0-1"]
        );
    }
}
