//! Bounds what a YAML text grows to. yaml-rust2's loader has no limits: it recurses for each level, and copies a node
//! for its anchor and for each alias.

use std::collections::BTreeMap;

use yaml_rust2::Event;
use yaml_rust2::parser::Parser;

const DEPTH_MAX: usize = 32;
const LOADED_BYTES_MAX: usize = 4 << 20;
/// About what a loaded node takes besides its text.
const NODE_BYTES: usize = 64;
/// The anchor id of a node without an anchor.
const NO_ANCHOR: usize = 0;

/// The error completes a sentence about the file. A syntax error is left to the loader.
pub(super) fn check(text: &str) -> Result<(), String> {
    let mut parser = Parser::new_from_str(text);
    // The anchor of each open list or mapping, and the size of all nodes before it.
    let mut open = Vec::new();
    let mut anchored = BTreeMap::new();
    let (mut bytes, mut copied_bytes) = (0, 0);
    while let Ok((event, marker)) = parser.next_token() {
        let before = bytes;
        let completed = match event {
            Event::StreamEnd => break,
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                bytes += NODE_BYTES;
                open.push((anchor, before));
                None
            }
            Event::SequenceEnd | Event::MappingEnd => open.pop(),
            Event::Scalar(text, _, anchor, _) => {
                bytes += NODE_BYTES + text.len();
                Some((anchor, before))
            }
            Event::Alias(anchor) => {
                bytes += anchored.get(&anchor).copied().unwrap_or(NODE_BYTES);
                None
            }
            _ => None,
        };
        if let Some((anchor, start)) = completed.filter(|(anchor, _)| *anchor != NO_ANCHOR) {
            anchored.insert(anchor, bytes - start);
            copied_bytes += bytes - start;
        }
        let line = marker.line();
        if open.len() > DEPTH_MAX {
            return Err(format!(
                "is nested more than {DEPTH_MAX} levels deep at line {line}"
            ));
        }
        if bytes + copied_bytes > LOADED_BYTES_MAX {
            let mib = LOADED_BYTES_MAX >> 20;
            return Err(format!(
                "has too many values or aliases: by line {line}, they take more than {mib} MiB"
            ));
        }
    }
    Ok(())
}
