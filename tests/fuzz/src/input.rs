//! Splits a fuzz target's input into several messages.

/// Parses the input as messages that are each preceded by a two-byte length. The last may be truncated.
pub(crate) fn split_messages(mut data: &[u8]) -> Vec<&[u8]> {
    let mut messages = Vec::new();
    while let [low, high, rest @ ..] = data {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (message, after) = rest.split_at(length);
        messages.push(message);
        data = after;
    }
    messages
}
