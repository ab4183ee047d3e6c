//! Renders the table of replicas.

use std::time::Duration;

use super::line::{Line, left, right};
use crate::dev::event::{RunState, Style};
use crate::dev::format::format_clock;
use crate::dev::state::{Replica, State};

const WIDE_TABLE_WIDTH_MIN: usize = 116;

/// The heading and one line per replica. If `mark_selected`, the selected replica is marked.
pub(super) fn table(state: &State, width: usize, mark_selected: bool) -> Vec<Line> {
    let wide = width >= WIDE_TABLE_WIDTH_MIN;
    let mut lines = vec![column_headings(wide)];
    for (index, replica) in state.replicas.iter().enumerate() {
        lines.push(row(
            state,
            replica,
            index,
            mark_selected && index == state.selected_index,
            wide,
        ));
    }
    lines
}

fn column_headings(wide: bool) -> Line {
    let mut text = format!(
        "    {} {} {}",
        left("REPLICA", 8),
        left("PROCESS", 11),
        left("ROLE", 9)
    );
    if wide {
        text += &format!(
            " {}{}{}{}{}{} {}{}{}",
            right("TERM", 5),
            right("LAST", 10),
            right("COMMITTED", 11),
            right("APPLIED", 10),
            right("SNAPSHOT", 10),
            right("BEHIND", 8),
            right("FSYNC p50/p99 ms", 17),
            right("UP", 8),
            right("BOOT", 5),
        );
    } else {
        text += &format!(
            "{}{}{}{} {}",
            right("LAST", 9),
            right("COMMITTED", 10),
            right("APPLIED", 9),
            right("SNAPSHOT", 9),
            right("FSYNC ms", 8),
        );
    }
    Line::new(Style::Dim, text)
}

fn row(state: &State, replica: &Replica, index: usize, selected: bool, wide: bool) -> Line {
    let mark = if selected { '>' } else { ' ' };
    let role = replica.role_text(state.now);
    let style = match (&replica.run_state, role) {
        (_, "leader") => Style::Good,
        (RunState::Running, "no reply" | "fault") | (RunState::Exited(_), _) => Style::Bad,
        (RunState::Paused, _) => Style::Warn,
        _ => Style::Plain,
    };
    let name = format!("{mark} {} {}", index + 1, left(&replica.info.name, 8));
    let line = Line::new(if selected { Style::Bold } else { Style::Plain }, name)
        .span(Style::Plain, format!(" {}", left(&replica.process_text(), 11)))
        .span(style, format!(" {}", left(role, 9)));
    // A stale status still shows the last known log indexes, so it is dimmed instead of hidden.
    let Some((_, status)) = &replica.status else {
        return line;
    };
    let style = if replica.fresh_status(state.now).is_some() {
        Style::Plain
    } else {
        Style::Dim
    };
    let number = |number: u64, width| right(&number.to_string(), width);
    let ms = |us: u64| format!("{:.1}", us as f64 / 1e3);
    if !wide {
        let cells = [
            number(status.last_log_index, 9),
            number(status.committed_index, 10),
            number(status.applied_index, 9),
            number(status.snapshot_index, 9),
            right(&format!(" {}", ms(status.flush_p50_us)), 9),
        ];
        return line.span(style, cells.concat());
    }
    let term = status.topology.as_ref().map_or(0, |topology| topology.term);
    let highest_commit = state
        .replicas
        .iter()
        .filter_map(|replica| replica.status.as_ref());
    let highest_commit = highest_commit
        .map(|(_, status)| status.committed_index)
        .max()
        .unwrap_or_default();
    let cells = [
        " ".to_owned(),
        number(term, 5),
        number(status.last_log_index, 10),
        number(status.committed_index, 11),
        number(status.applied_index, 10),
        number(status.snapshot_index, 10),
        number(highest_commit.saturating_sub(status.applied_index), 8),
        " ".to_owned(),
        right(
            &format!("{}/{}", ms(status.flush_p50_us), ms(status.flush_p99_us)),
            17,
        ),
        right(&format_clock(Duration::from_millis(status.uptime_ms)), 8),
        number(status.boot_count, 5),
    ];
    line.span(style, cells.concat())
}
