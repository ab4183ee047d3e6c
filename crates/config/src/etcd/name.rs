//! Turns etcd's member names, which may be any text, into valid ones.

use quorate_types::MemberName;
use quorate_types::limits::MEMBER_NAME_BYTES_MAX;

/// Returns `text` if it is a valid name, and otherwise its valid characters followed by its FNV-1a hash.
/// Every member derives the same name, and data directories store it, so this function must not change.
pub(super) fn member_name(text: &str) -> MemberName {
    MemberName::new(text).unwrap_or_else(|_| {
        let hash = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        });
        let suffix = format!("-{hash:08x}");
        let valid = text
            .chars()
            .filter(|c| c.is_ascii_alphanumeric() || "-._".contains(*c));
        let prefix = valid.skip_while(|c| !c.is_ascii_alphanumeric());
        let name: String = prefix
            .take(MEMBER_NAME_BYTES_MAX - suffix.len())
            .chain(suffix.chars())
            .collect();
        MemberName::new(name.trim_start_matches('-')).expect("it has only valid characters")
    })
}
