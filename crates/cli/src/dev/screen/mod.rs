//! Renders the state of `quorate dev` as lines of text. No I/O.
//!
//! The screen never exceeds the requested size, and five replicas fit in 80x24. Colours and cursor movement
//! are in [`super::terminal`].

mod line;
mod table;

use super::event::{Stage, Tone};
use super::format::{clock, count, short};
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
const KEY_HELP: &str = "1-5  k kill  K leader  w worker  s stop  c cont  t term  r start  l lead  q quit";

pub(super) fn screen(state: &State, width: usize, height: usize) -> Vec<Line> {
    let mut lines = header(state);
    lines.push(endpoints(state, width));
    lines.push(Line::default());
    lines.extend(table::table(state, width, true));
    lines.extend(selected(state));
    lines.push(warnings(state));
    lines.extend(load(state));
    lines.push(assignments(state, width));
    lines.push(Line::default());
    lines.extend(failover(state, width));
    lines.push(Line::default());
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
        lines.push(Line::new(Tone::Dim, KEY_HELP));
    }
    lines.into_iter().map(|line| line.cut(width)).collect()
}

/// Renders the `status` report of `--plain` mode: the state without the messages and the key help.
pub(super) fn report(state: &State, width: usize) -> Vec<Line> {
    let mut lines = header(state);
    lines.extend(table::table(state, width, false));
    lines.extend(load(state));
    lines.push(assignments(state, width));
    lines.extend(failover(state, usize::MAX));
    lines.extend(Some(warnings(state)).filter(|line| line.width() > 0));
    lines
}

/// Renders a message, prefixed with its time in seconds since startup.
pub(super) fn message_line(state: &State, message: &Message) -> Line {
    let since = message.at.since(state.settings.started_at).as_secs_f64();
    Line::new(Tone::Dim, format!("{since:8.3}  ")).then(message.tone, &message.text)
}

fn header(state: &State) -> Vec<Line> {
    let settings = &state.settings;
    let up = clock(state.now.since(settings.started_at));
    let size = match state.replicas.len() {
        0 => String::new(),
        1 => "  1 replica".to_owned(),
        replicas => format!("  {replicas} replicas"),
    };
    let title = Line::new(Tone::Bold, "quorate dev")
        .then(
            Tone::Plain,
            format!("{size}  profile {}  up {up}  ", settings.profile),
        )
        .then(Tone::Dim, &settings.directory);
    vec![title, leader(state)]
}

fn leader(state: &State) -> Line {
    match (&state.stage, state.leader, state.leaderless_since) {
        (Stage::Stopping, ..) => Line::new(Tone::Warn, "stopping"),
        (Stage::Starting(what), ..) => Line::new(Tone::Warn, format!("starting: {what}")),
        (Stage::Running, Some((leader, since)), _) => {
            let time = clock(state.now.since(since));
            // The client keeps reporting a dead or paused leader until it learns of a new one.
            let is_responding = state.is_responding(leader.node);
            let (tone, suffix) = if is_responding {
                (Tone::Good, "")
            } else {
                (Tone::Warn, " does not respond")
            };
            Line::new(tone, format!("leader {}{suffix}", state.name(leader.node))).then(
                Tone::Plain,
                format!(
                    "  term {}  for {time}  failovers {}",
                    leader.term, state.failovers
                ),
            )
        }
        (Stage::Running, None, since) => {
            let since: MonotonicTime = since.unwrap_or(state.settings.started_at);
            Line::new(
                Tone::Bad,
                format!("no leader for {}", short(state.now.since(since))),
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
    Line::new(Tone::Dim, "etcd endpoints ").then(Tone::Plain, text)
}

fn selected(state: &State) -> Option<Line> {
    let info = &state.replicas.get(state.selected)?.info;
    let text = format!(
        "    {}: console http://{}  log {}",
        info.name, info.http_address, info.log
    );
    Some(Line::new(Tone::Dim, text))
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
        texts => Line::new(Tone::Warn, format!("    ! {}", texts.join("; "))),
    }
}

/// Renders the session, write and read counters. A session in jeopardy is unconfirmed, and may expire.
fn load(state: &State) -> Vec<Line> {
    let counts = state.workers.counts();
    let if_nonzero = |number: usize, tone| if number > 0 { tone } else { Tone::Plain };
    let workers = Line::new(Tone::Dim, "SESSIONS ")
        .then(Tone::Good, format!("Ready {}", counts.ready))
        .then(Tone::Plain, format!(" of {}", state.workers.len()))
        .then(
            if_nonzero(counts.jeopardy, Tone::Warn),
            format!("  Jeopardy {}", counts.jeopardy),
        )
        .then(
            if_nonzero(counts.fenced, Tone::Bad),
            format!("  Fenced {}", counts.fenced),
        )
        .then(Tone::Plain, format!("  Connecting {}", counts.connecting))
        .then(Tone::Dim, format!("  (fenced so far {})", state.workers.fenced));
    let load = &state.load;
    let write_age = load.last_acknowledged.map(|last| state.now.since(last));
    let write_age_tone = write_age
        .filter(|age| age.as_millis() > WRITE_STALL_MS)
        .map_or(Tone::Plain, |_| Tone::Bad);
    let write_age = write_age.map_or_else(String::new, |age| format!("  last {} ago", short(age)));
    let failed = |number: u64| if number > 0 { Tone::Bad } else { Tone::Plain };
    let writes = Line::new(Tone::Dim, "WRITES   ")
        .then(Tone::Plain, format!("acknowledged {}", count(load.acknowledged)))
        .then(failed(load.failed), format!("  failed {}", count(load.failed)))
        .then(
            Tone::Plain,
            format!("  waiting {}  {:.0}/s", load.waiting(), load.rate(state.now)),
        )
        .then(write_age_tone, write_age);
    let reads = Line::new(Tone::Dim, "READS    ")
        .then(Tone::Plain, format!("completed {}", count(load.reads)))
        .then(
            failed(load.reads_failed),
            format!("  failed {}", count(load.reads_failed)),
        );
    vec![workers, writes, reads]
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
        let next = format!("{name} {}{segments}  ", held.channels + held.tasks);
        if "WORK     ".len() + text.len() + next.trim_end().len() > width {
            break;
        }
        text.push_str(&next);
    }
    Line::new(Tone::Dim, "WORK     ").then(Tone::Plain, text)
}

/// Renders the last failover, always in three lines, so that the layout does not shift.
fn failover(state: &State, width: usize) -> Vec<Line> {
    let heading = Line::new(Tone::Dim, "LAST FAILOVER ");
    let Some(failover) = &state.failover else {
        let none = heading.then(Tone::Dim, "none yet: kill the leader (K) and watch");
        return vec![none, Line::default(), Line::default()];
    };
    let ago = short(state.now.since(failover.leader_seen_at));
    let (from, to) = (state.name(failover.from), state.name(failover.to.node));
    let took = failover
        .election
        .as_ref()
        .map(|election| format!(", election {}", short(election.took)));
    let summary = format!(
        "{from} -> {to}  term {}  {}{}  {ago} ago",
        failover.to.term,
        failover.reason(),
        took.unwrap_or_default()
    );
    let fenced = format!("; sessions lost {}", failover.fenced);
    let waited = Line::new(Tone::Bold, format!("  {}", failover.client_wait())).then(Tone::Plain, fenced);
    let steps = Line::new(Tone::Plain, format!("  {}", failover.steps()));
    vec![
        heading.then(Tone::Plain, summary),
        waited,
        abbreviate_to_fit(steps, width),
    ]
}

fn abbreviate_to_fit(steps: Line, width: usize) -> Line {
    if steps.width() <= width {
        return steps;
    }
    let mut text = steps.plain_text();
    for (long, brief) in ABBREVIATIONS {
        text = text.replace(long, brief);
    }
    Line::new(Tone::Plain, text)
}

#[cfg(test)]
mod tests;
