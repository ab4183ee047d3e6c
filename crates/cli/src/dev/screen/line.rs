//! A line of styled text.
//!
//! Control characters are replaced, so a line cannot contain terminal escape sequences.

use crate::dev::event::Style;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::dev) struct Line {
    pub(in crate::dev) spans: Vec<(Style, String)>,
}

impl Line {
    pub(in crate::dev) fn new(style: Style, text: impl AsRef<str>) -> Self {
        Self::default().span(style, text)
    }

    pub(super) fn span(mut self, style: Style, text: impl AsRef<str>) -> Self {
        // Replace control characters, because the text may come from a replica or a file.
        let text = text
            .as_ref()
            .chars()
            .map(|c| if c.is_control() { '?' } else { c })
            .collect();
        self.spans.push((style, text));
        self
    }

    pub(super) fn truncate(self, width: usize) -> Self {
        let mut remaining = width;
        let mut spans = Vec::new();
        for (style, text) in self.spans {
            let text: String = text.chars().take(remaining).collect();
            remaining -= text.chars().count();
            if !text.is_empty() {
                spans.push((style, text));
            }
        }
        Self { spans }
    }

    pub(super) fn width(&self) -> usize {
        self.spans.iter().map(|(_, text)| text.chars().count()).sum()
    }

    pub(in crate::dev) fn plain_text(&self) -> String {
        let text: String = self.spans.iter().map(|(_, text)| text.as_str()).collect();
        text.trim_end().to_owned()
    }
}

/// Left-aligns `text` in a cell of `width` columns, and truncates it to fit.
pub(super) fn left(text: &str, width: usize) -> String {
    let cut: String = text.chars().take(width).collect();
    format!("{cut:<width$}")
}

/// Right-aligns `text` in a cell of `width` columns. Longer text loses its beginning, because the last digits
/// of a counter are the ones that change.
pub(super) fn right(text: &str, width: usize) -> String {
    let skip = text.chars().count().saturating_sub(width);
    let cut: String = text.chars().skip(skip).collect();
    format!("{cut:>width$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_cut_at_their_width() {
        let line = || Line::new(Style::Bold, "abc").span(Style::Plain, "d\u{1b}f");
        for (width, want) in [
            (0, ""),
            (2, "ab"),
            (3, "abc"),
            (4, "abcd"),
            (5, "abcd?"),
            (6, "abcd?f"),
            (80, "abcd?f"),
        ] {
            assert_eq!(line().truncate(width).plain_text(), want, "{width}");
        }
        assert_eq!(line().width(), 6);
    }

    #[test]
    fn cells_are_padded_or_truncated_to_their_width() {
        let cases = [
            ("ab", "ab  ", "  ab"),
            ("abcd", "abcd", "abcd"),
            ("abcdef", "abcd", "cdef"),
            ("", "    ", "    "),
        ];
        for (text, on_left, on_right) in cases {
            assert_eq!(
                (left(text, 4).as_str(), right(text, 4).as_str()),
                (on_left, on_right)
            );
        }
    }
}
