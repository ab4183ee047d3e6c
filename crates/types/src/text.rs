//! Escapes, quotes, shortens and wraps untrusted text, so that it is safe to print on a terminal.

use std::fmt::Write;

/// Whether a terminal may interpret `c` instead of displaying it: control characters, bidirectional marks and
/// invisible characters (Unicode's Cc, most of Cf, Zl and Zp).
fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{ad}'
                | '\u{600}'..='\u{605}'
                | '\u{61c}'
                | '\u{6dd}'
                | '\u{70f}'
                | '\u{180e}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{feff}'
                | '\u{fff9}'..='\u{fffb}'
                | '\u{e0000}'..='\u{e007f}'
        )
}

/// Escapes control and invisible characters as `\n`, `\t`, `\u{1b}` and so on. The result is one line.
pub fn escape_control_chars(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) {
            escaped.extend(c.escape_debug().flat_map(escape_remaining));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Escapes a character that `escape_debug` has left as it is.
fn escape_remaining(c: char) -> impl Iterator<Item = char> {
    let escape = needs_escape(c);
    let escaped = escape.then(|| c.escape_unicode());
    let same = (!escape).then_some(c);
    escaped.into_iter().flatten().chain(same)
}

/// Escapes control and invisible characters in JSON. They occur only in strings, so the value is unchanged.
pub fn escape_json_control_chars(json: &str) -> String {
    let mut safe = String::with_capacity(json.len());
    for c in json.chars() {
        if needs_escape(c) {
            for unit in c.encode_utf16(&mut [0; 2]) {
                // Writing to a string does not fail.
                let _ = write!(safe, "\\u{unit:04x}");
            }
        } else {
            safe.push(c);
        }
    }
    safe
}

/// Quotes `text` as one word of a shell command. Every message that recommends a command passes users' text through it.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-=:,@".contains(c);
    // zsh expands a leading `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// At most `max` characters of `text`, with an ellipsis in place of the rest.
pub fn truncate(text: &str, max: usize) -> String {
    if text.chars().count() <= max {
        return text.to_owned();
    }
    let kept: String = text.chars().take(max.saturating_sub(1)).collect();
    format!("{kept}…")
}

/// Wraps `text` at `width` characters, at spaces where possible. Indents later lines by `indent`.
pub fn wrap_words(text: &str, width: usize, indent: usize) -> String {
    let mut lines = String::new();
    let mut line_width = width.max(1);
    let mut used = 0;
    for word in text.split_whitespace() {
        let mut rest: Vec<char> = word.chars().collect();
        loop {
            let space = usize::from(used > 0);
            if used + space + rest.len() <= line_width {
                lines.extend((space == 1).then_some(' '));
                used += space + rest.len();
                lines.extend(rest);
                break;
            }
            if used == 0 {
                lines.extend(rest.drain(..line_width));
            }
            lines.push('\n');
            lines.extend(std::iter::repeat_n(' ', indent));
            line_width = width.saturating_sub(indent).max(1);
            used = 0;
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_and_invisible_characters_are_escaped() {
        let cases = [
            ("plain text", "books", "books"),
            ("umlauts and wide characters", "Bücher 本", "Bücher 本"),
            ("a colour", "\u{1b}[31mred", "\\u{1b}[31mred"),
            ("a line break", "a\r\nb\tc", "a\\r\\nb\\tc"),
            ("a nul and a delete", "\0\u{7f}", "\\0\\u{7f}"),
            ("a C1 control sequence", "\u{9b}2J", "\\u{9b}2J"),
            ("right to left", "a\u{202e}b\u{2066}c", "a\\u{202e}b\\u{2066}c"),
            (
                "invisible",
                "a\u{200b}b\u{feff}\u{ad}",
                "a\\u{200b}b\\u{feff}\\u{ad}",
            ),
            ("tags", "a\u{e0041}", "a\\u{e0041}"),
            ("separators", "\u{2028}\u{2029}", "\\u{2028}\\u{2029}"),
        ];
        for (name, text, want) in cases {
            assert_eq!(escape_control_chars(text), want, "{name}");
        }
    }

    #[test]
    fn escaped_json_parses_to_the_same_value() {
        for text in [
            "books",
            "\u{1b}]0;x\u{7}",
            "\u{9b}2J\u{7f}",
            "a\u{202e}b",
            "tag \u{e0041} 本 \"q\" \\ ",
        ] {
            let json = serde_json::to_string(text).unwrap();
            let safe = escape_json_control_chars(&json);
            assert!(!safe.chars().any(needs_escape), "{safe}");
            let back: String = serde_json::from_str(&safe).unwrap();
            assert_eq!(back, text);
        }
    }

    #[test]
    fn a_shell_reads_a_quoted_text_as_one_word() {
        assert_eq!(shell_word("a=10.0.0.1:2379/2380,b"), "a=10.0.0.1:2379/2380,b");
        for text in [
            "",
            "a b",
            "a;echo b",
            "$(echo a)",
            "`echo a`",
            "it's",
            "\\\"",
            "*",
            "~",
            "#a",
            "a\nb",
            "本",
        ] {
            let script = format!("printf '[%s]' {} end", shell_word(text));
            let output = std::process::Command::new("sh")
                .args(["-c", &script])
                .output()
                .unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("[{text}][end]"));
        }
    }

    #[test]
    fn long_texts_are_truncated_and_wrapped() {
        assert_eq!(truncate("short", 5), "short");
        assert_eq!(truncate("longer", 5), "long…");
        assert_eq!(truncate("本本本", 2), "本…");
        assert_eq!(truncate("ab", 0), "…");
        let cases = [
            ("nothing", "", 10, 2, ""),
            ("fits", "one two", 10, 2, "one two"),
            ("breaks at a space", "one two three", 8, 2, "one two\n  three"),
            ("breaks a long word", "abcdefghij", 4, 1, "abcd\n efg\n hij"),
            (
                "a long word after a short one",
                "ab cdefghij",
                5,
                2,
                "ab\n  cde\n  fgh\n  ij",
            ),
            ("an indent wider than the line", "abc", 1, 4, "a\n    b\n    c"),
        ];
        for (name, text, width, indent, want) in cases {
            assert_eq!(wrap_words(text, width, indent), want, "{name}");
        }
    }
}
