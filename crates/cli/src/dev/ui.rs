//! The user interface: a live screen on a terminal, or plain lines (line mode).

use std::io;

use super::event::Style;
use super::input::{Input, UserInput};
use super::monotonic_time::MonotonicTime;
use super::output::Output;
use super::screen::{self, Line};
use super::state::State;
use super::terminal::{self, RawMode};

const LINE_MODE_WIDTH: usize = 120;

#[derive(Debug)]
pub(super) struct Ui {
    input: Input,
    output: Output,
    /// `None` in line mode.
    raw: Option<RawMode>,
    colours: bool,
}

impl Ui {
    /// Uses the live screen if there is a terminal and `plain` is false.
    pub(super) fn new(plain: bool) -> io::Result<Self> {
        if plain || !terminal::is_attached() {
            return Ok(Self {
                input: Input::lines(),
                output: Output::lines(),
                raw: None,
                colours: false,
            });
        }
        let raw = Some(RawMode::enter()?);
        Ok(Self {
            input: Input::key_presses(),
            output: Output::frames(),
            raw,
            colours: terminal::uses_colours(),
        })
    }

    /// Waits for the user's next input. Cancel-safe.
    pub(super) async fn next_input(&mut self) -> UserInput {
        self.input.next().await
    }

    pub(super) fn is_closed(&self) -> bool {
        self.output.is_closed()
    }

    /// Takes the new messages from `state`, and prints them in line mode.
    pub(super) fn print_messages(&mut self, state: &mut State) {
        let messages = state.take_unprinted();
        if self.raw.is_none() {
            for message in &messages {
                self.output
                    .write_line(&screen::message_line(state, message).plain_text());
            }
        }
    }

    /// Draws the screen. Does nothing in line mode.
    pub(super) fn draw(&self, state: &State) {
        if self.raw.is_some() {
            let (columns, lines) = terminal::size();
            self.output.write_frame(terminal::frame(
                &screen::screen(state, columns, lines),
                self.colours,
            ));
        }
    }

    /// Prints a status report in line mode. The live screen shows one already.
    pub(super) fn report(&mut self, state: &State) {
        if self.raw.is_none() {
            for line in screen::report(state, LINE_MODE_WIDTH) {
                self.output.write_line(&line.plain_text());
            }
        }
    }

    /// Restores the terminal, and then prints `last_lines`.
    pub(super) fn close(self, last_lines: &[String]) {
        let Self {
            input,
            mut output,
            raw,
            ..
        } = self;
        input.finish();
        if let Some(raw) = raw {
            output.finish();
            drop(raw);
            output = Output::lines();
        }
        for line in last_lines {
            output.write_line(&Line::new(Style::Plain, line).plain_text());
        }
        output.finish();
    }
}

/// Advances the state to the current time, and displays it.
pub(super) fn refresh(ui: &mut Ui, state: &mut State) {
    state.apply(MonotonicTime::now(), super::event::Event::Tick);
    ui.print_messages(state);
    ui.draw(state);
}
