//! Renders the state of `quorate dev` as lines of text. No I/O.
//!
//! The screen never exceeds the requested size, and five replicas fit in 80x24. Colours and cursor movement
//! are in [`super::terminal`].

mod line;
mod table;

use super::event::{Stage, Style};
use super::format::{format_clock, format_count, format_duration};
use super::monotonic_time::MonotonicTime;
use super::state::{Message, State};

pub(super) use line::Line;

/// The time since the last acknowledged write is highlighted once it exceeds this.
const WRITE_STALL_MS: u128 = 300;
/// Abbreviations of the failover steps for narrow screens. The last step matters most, and must not be cut
/// off.
const ABBREVIATIONS: [(&str, &str); 6] = [
    ("detected", "det."),
    ("witnessed", "wit."),
    ("candidate", "cand."),
    ("elected", "elect."),
    ("first_commit", "commit"),
    ("acknowledged", "ack"),
];
const KEY_HELP: &str = "1-5:pick k:kill K:leader w:worker s:pause c:resume t:stop r:start l:lead q:quit";
const DEBUG_BUILD: &str = "  unoptimised build; for real times: cargo run --release -- bench failover";
pub(super) const EMPTY_HINT: &str = "use --empty for an idle cluster";
pub(super) const NO_LOAD: &str = "no simulated workers, collections or load (--empty)";

pub(super) fn screen(state: &State, width: usize, height: usize) -> Vec<Line> {
    let mut lines = header(state);
    lines.push(endpoints(state, width));
    lines.push(match &state.lost_quorum {
        Some(lost) => Line::new(Style::Bad, lost.with_keys()),
        None => Line::default(),
    });
    lines.extend(table::table(state, width, true));
    lines.extend(selected(state));
    lines.push(warnings(state));
    lines.extend(load(state, width));
    lines.push(Line::default());
    lines.extend(failover(state, width));
    lines.push(build_note(state).unwrap_or_default());
    lines.truncate(height.saturating_sub(1));
    let free_rows = height.saturating_sub(lines.len() + 1);
    let skip = state.messages.len().saturating_sub(free_rows);
    let recent: Vec<Line> = state
        .messages
        .iter()
        .skip(skip)
        .map(|message| message_line(state, message))
        .collect();
    let empty = free_rows - recent.len();
    lines.extend(recent);
    lines.extend(std::iter::repeat_n(Line::default(), empty));
    if height > 0 {
        lines.push(Line::new(Style::Dim, KEY_HELP));
    }
    lines.into_iter().map(|line| line.truncate(width)).collect()
}

/// Renders the `status` report of `--plain` mode: the state without the messages and the key help.
pub(super) fn report(state: &State, width: usize) -> Vec<Line> {
    let mut lines = header(state);
    if let Some(lost) = &state.lost_quorum {
        lines.push(Line::new(Style::Bad, lost.with_command()));
    }
    lines.extend(table::table(state, width, false));
    lines.extend(load(state, width));
    lines.extend(failover(state, usize::MAX));
    lines.extend(build_note(state));
    lines.extend(Some(warnings(state)).filter(|line| line.width() > 0));
    lines
}

/// Renders a message, prefixed with its time in seconds since startup.
pub(super) fn message_line(state: &State, message: &Message) -> Line {
    let seconds = message.at.since(state.settings.started_at).as_secs_f64();
    Line::new(Style::Dim, format!("{seconds:8.3}  ")).span(message.style, &message.text)
}

fn header(state: &State) -> Vec<Line> {
    let settings = &state.settings;
    let up = format_clock(state.now.since(settings.started_at));
    let size = match state.replicas.len() {
        0 => String::new(),
        1 => "  1 replica".to_owned(),
        replicas => format!("  {replicas} replicas"),
    };
    let title = Line::new(Style::Bold, "quorate dev")
        .span(
            Style::Plain,
            format!("{size}  profile {}  up {up}  ", settings.profile),
        )
        .span(Style::Dim, &settings.directory);
    vec![title, leader(state)]
}

fn leader(state: &State) -> Line {
    match (&state.stage, state.leader, state.leaderless_since) {
        (Stage::Stopping, ..) => Line::new(Style::Warn, "stopping"),
        (Stage::Starting(what), ..) => Line::new(Style::Warn, format!("starting: {what}")),
        (Stage::Running, Some((leader, since)), _) => {
            let time = format_clock(state.now.since(since));
            // The client keeps reporting a dead or paused leader until it learns of a new one.
            let is_responding = state.is_responding(leader.node);
            let (style, suffix) = if is_responding {
                (Style::Good, "")
            } else {
                (Style::Warn, " does not respond")
            };
            Line::new(style, format!("leader {}{suffix}", state.name_of(leader.node))).span(
                Style::Plain,
                format!(
                    "  term {}  for {time}  failovers {}",
                    leader.term, state.failover_count
                ),
            )
        }
        (Stage::Running, None, since) => {
            let since: MonotonicTime = since.unwrap_or(state.settings.started_at);
            Line::new(
                Style::Bad,
                format!("no leader for {}", format_duration(state.now.since(since))),
            )
        }
    }
}

/// Lists as many client addresses as fit in `width`; a client needs only one.
fn endpoints(state: &State, width: usize) -> Line {
    let mut text = String::new();
    for replica in &state.replicas {
        let next = &replica.info.client_address;
        if "etcd endpoints ".len() + text.len() + next.len() + 1 > width {
            break;
        }
        if !text.is_empty() {
            text.push(',');
        }
        text.push_str(next);
    }
    Line::new(Style::Dim, "etcd endpoints ").span(Style::Plain, text)
}

fn selected(state: &State) -> Option<Line> {
    let info = &state.replicas.get(state.selected_index)?.info;
    let text = format!(
        "    console http://{}  log of {}: {}",
        state.console_address, info.name, info.log_path
    );
    Some(Line::new(Style::Dim, text))
}

/// The replicas' warnings in one line, which is empty if there are none.
fn warnings(state: &State) -> Line {
    let running = state
        .replicas
        .iter()
        .filter_map(|replica| Some((replica, replica.fresh_status(state.now)?)));
    let texts = running.flat_map(|(replica, status)| {
        let name = &replica.info.name;
        status.warnings.iter().map(move |text| format!("{name}: {text}"))
    });
    let texts: Vec<String> = texts.collect();
    match texts.as_slice() {
        [] => Line::default(),
        texts => Line::new(Style::Warn, format!("    ! {}", texts.join("; "))),
    }
}

/// Renders the simulated sessions, writes, reads and assignments. A session in jeopardy is unconfirmed, and may expire.
fn load(state: &State, width: usize) -> Vec<Line> {
    if !state.settings.has_load {
        return vec![Line::new(Style::Dim, NO_LOAD)];
    }
    let (counts, fenced_total) = (state.workers.counts(), state.workers.fenced_total);
    let if_nonzero = |number: usize, style| if number > 0 { style } else { Style::Plain };
    let workers = Line::new(Style::Dim, "SESSIONS ")
        .span(Style::Good, format!("Ready {}", counts.ready))
        .span(Style::Plain, format!(" of {}", state.workers.len()))
        .span(
            if_nonzero(counts.jeopardy, Style::Warn),
            format!("  Jeopardy {}", counts.jeopardy),
        )
        .span(
            if_nonzero(counts.fenced, Style::Bad),
            format!("  Fenced {}", counts.fenced),
        )
        .span(Style::Plain, format!("  Connecting {}", counts.connecting))
        .span(Style::Dim, format!("  (fenced so far {fenced_total})"));
    let load = &state.load;
    let write_age = load.last_acknowledged.map(|last| state.now.since(last));
    let write_age_style = write_age
        .filter(|age| age.as_millis() > WRITE_STALL_MS)
        .map_or(Style::Plain, |_| Style::Bad);
    let write_age = write_age.map_or_else(String::new, |age| format!("  last {} ago", format_duration(age)));
    let failed = |number: u64| if number > 0 { Style::Bad } else { Style::Plain };
    let writes = Line::new(Style::Dim, "WRITES   ")
        .span(
            Style::Plain,
            format!("acknowledged {}", format_count(load.acknowledged)),
        )
        .span(
            failed(load.failed),
            format!("  failed {}", format_count(load.failed)),
        )
        .span(
            Style::Plain,
            format!("  waiting {}  {:.0}/s", load.in_flight(), load.rate(state.now)),
        )
        .span(write_age_style, write_age);
    let reads = Line::new(Style::Dim, "READS    ")
        .span(
            Style::Plain,
            format!("completed {}", format_count(load.reads_completed)),
        )
        .span(
            failed(load.reads_failed),
            format!("  failed {}", format_count(load.reads_failed)),
        )
        .span(Style::Dim, format!("  ({EMPTY_HINT})"));
    vec![workers, writes, reads, assignments(state, width)]
}

/// Lists as many workers as fit, each with its assignment counts as `CHANNELS+SEGMENTS`. For an index node,
/// the count is its number of index tasks.
fn assignments(state: &State, width: usize) -> Line {
    let mut text = String::new();
    for (name, held) in state.workers.assignment_counts() {
        let segments = match held.segments {
            0 => String::new(),
            segments => format!("+{segments}"),
        };
        let next = format!("{name} {}{segments}  ", held.channels + held.index_tasks);
        if "WORK     ".len() + text.len() + next.trim_end().len() > width {
            break;
        }
        text.push_str(&next);
    }
    Line::new(Style::Dim, "WORK     ").span(Style::Plain, text)
}

/// Renders the last failover, always in three lines, so that the layout does not shift.
fn failover(state: &State, width: usize) -> Vec<Line> {
    let heading = Line::new(Style::Dim, "LAST FAILOVER ");
    let Some(failover) = &state.failover else {
        let none = heading.span(Style::Dim, "none yet: kill the leader (K) and watch");
        return vec![none, Line::default(), Line::default()];
    };
    let ago = format_duration(state.now.since(failover.leader_seen_at));
    let (from, to) = (
        state.name_of(failover.old_leader_id),
        state.name_of(failover.to.node),
    );
    let duration = failover
        .election
        .as_ref()
        .map(|election| format!(", election {}", format_duration(election.duration)));
    let summary = format!(
        "{from} -> {to}  term {}  {}{}  {ago} ago",
        failover.to.term,
        failover.reason(),
        duration.unwrap_or_default()
    );
    let fenced = format!("; sessions lost {}", failover.sessions_lost);
    let waited = Line::new(Style::Bold, format!("  {}", failover.outage_text())).span(Style::Plain, fenced);
    let steps = Line::new(Style::Plain, format!("  {}", failover.steps_text()));
    vec![
        heading.span(Style::Plain, summary),
        waited,
        abbreviate_to_fit(steps, width),
    ]
}

fn build_note(state: &State) -> Option<Line> {
    let is_slow = state.settings.is_debug_build;
    is_slow.then(|| Line::new(Style::Warn, DEBUG_BUILD))
}

fn abbreviate_to_fit(steps: Line, width: usize) -> Line {
    if steps.width() <= width {
        return steps;
    }
    let mut text = steps.plain_text();
    for (long, brief) in ABBREVIATIONS {
        text = text.replace(long, brief);
    }
    Line::new(Style::Plain, text)
}

#[cfg(test)]
mod tests;
