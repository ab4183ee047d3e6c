//! Puts the terminal in raw mode for the live screen, and encodes frames.
//!
//! The terminal is restored when [`RawMode`] is dropped, and on a panic in any thread, before its message is
//! printed.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::{Attribute, Color, Print, ResetColor, SetAttribute, SetForegroundColor};
use crossterm::terminal::{
    BeginSynchronizedUpdate, Clear, ClearType, DisableLineWrap, EnableLineWrap, EndSynchronizedUpdate,
    EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use crossterm::{execute, queue};

use super::event::Style;
use super::screen::Line;
use crate::inherited::is_in_background;

const FALLBACK_SIZE: (u16, u16) = (80, 24);

static IS_RAW_MODE: AtomicBool = AtomicBool::new(false);

/// Whether both standard input and standard output are terminals, and this process may use them.
pub(super) fn is_attached() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal() && !is_in_background()
}

pub(super) fn size() -> (usize, usize) {
    let (columns, lines) = crossterm::terminal::size().unwrap_or(FALLBACK_SIZE);
    (usize::from(columns), usize::from(lines))
}

/// A guard that keeps the terminal in raw mode.
#[derive(Debug)]
pub(super) struct RawMode(());

impl RawMode {
    pub(super) fn enter() -> io::Result<Self> {
        enable_raw_mode()?;
        IS_RAW_MODE.store(true, Ordering::Release);
        let raw = Self(());
        let default = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            default(panic);
        }));
        execute!(io::stdout(), EnterAlternateScreen, Hide, DisableLineWrap)?;
        Ok(raw)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        restore();
    }
}

fn restore() {
    if IS_RAW_MODE.swap(false, Ordering::AcqRel) {
        // Ignore errors: the terminal may be gone.
        let _ = execute!(
            io::stdout(),
            ResetColor,
            EnableLineWrap,
            Show,
            LeaveAlternateScreen
        );
        let _ = disable_raw_mode();
    }
}

/// Encodes the lines as one frame. Styles become colours if `colours` is set.
pub(super) fn frame(lines: &[Line], colours: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Writing to memory does not fail.
    let _ = draw(&mut bytes, lines, colours);
    bytes
}

/// False if `NO_COLOR` is set.
pub(super) fn uses_colours() -> bool {
    std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

fn draw(bytes: &mut Vec<u8>, lines: &[Line], colours: bool) -> io::Result<()> {
    queue!(bytes, BeginSynchronizedUpdate)?;
    for (row, line) in (0..).zip(lines) {
        // Clear the row before printing. After a full-width row the cursor stays on the last character, so
        // clearing afterwards would erase that character.
        queue!(bytes, MoveTo(0, row), Clear(ClearType::UntilNewLine))?;
        for (style, text) in &line.spans {
            if let Some(attribute) = attribute(*style) {
                queue!(bytes, SetAttribute(attribute))?;
            }
            if colours && let Some(colour) = colour(*style) {
                queue!(bytes, SetForegroundColor(colour))?;
            }
            queue!(bytes, Print(text), ResetColor, SetAttribute(Attribute::Reset))?;
        }
    }
    queue!(bytes, EndSynchronizedUpdate)?;
    bytes.flush()
}

fn attribute(style: Style) -> Option<Attribute> {
    match style {
        Style::Bold | Style::Bad => Some(Attribute::Bold),
        Style::Dim => Some(Attribute::Dim),
        Style::Plain | Style::Good | Style::Warn => None,
    }
}

fn colour(style: Style) -> Option<Color> {
    match style {
        Style::Good => Some(Color::Green),
        Style::Warn => Some(Color::Yellow),
        Style::Bad => Some(Color::Red),
        Style::Plain | Style::Dim | Style::Bold => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_cleared_after_the_text() {
        let lines = [Line::new(Style::Plain, "x".repeat(80))];
        let frame = String::from_utf8(frame(&lines, true)).expect("UTF-8");
        // The escape sequences that clear a line and the screen end in K and J.
        let (_, after) = frame.rsplit_once('x').expect("the frame contains the line");
        assert!(!after.contains('K') && !after.contains('J'), "{after:?}");
    }

    #[test]
    fn frame_has_colour_codes_only_if_colours_are_enabled() {
        let lines = [Line {
            spans: vec![(Style::Good, "leader a".to_owned())],
        }];
        let with = String::from_utf8(frame(&lines, true)).expect("UTF-8");
        let without = String::from_utf8(frame(&lines, false)).expect("UTF-8");
        assert!(with.contains("leader a") && without.contains("leader a"));
        assert!(
            with.contains("\u{1b}[38;5;10m") && !without.contains("\u{1b}[38;5;"),
            "{with:?} {without:?}"
        );
    }
}
