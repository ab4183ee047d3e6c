//! Formats gRPC statuses for error messages.

use std::error::Error as _;

use tonic::Status;

const ERROR_CHARS_MAX: usize = 300;

/// Formats the code, the message and the causes of a status, omitting repeated text.
pub(crate) fn describe_status(status: &Status) -> String {
    let mut text = format!("{:?}", status.code());
    let mut details = status.message().to_owned();
    let mut cause = status.source();
    while let Some(error) = cause {
        let cause_text = error.to_string();
        // Layers of the transport often repeat what they wrap.
        if !details.contains(&cause_text) {
            details = if details.is_empty() {
                cause_text
            } else {
                format!("{details}: {cause_text}")
            };
        }
        cause = error.source();
    }
    if !details.is_empty() {
        text = format!("{text}, {details}");
    }
    truncate(&text)
}

pub(crate) fn truncate(text: &str) -> String {
    match text.char_indices().nth(ERROR_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
