//! Keyed commands on one counter, which any host repeats. Each key must get a number of its own, and none may be skipped.

use std::cell::RefCell;
use std::time::Duration;

use quorate::{Builder, Command, CommandError, Handle, KeyScope, NotExecuted, Table};
use quorate_host::entropy;
use tokio::time::sleep;

use crate::oracle::Oracle;

const COUNTERS: Table<usize> = Table::new("counters");
const NEXT: Command<(), usize> = Command::new("next");
const PAUSE: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);

#[derive(Default)]
pub(crate) struct KeyedCalls {
    /// The result of each key, once a host has got it.
    pub(crate) numbers: Vec<Option<usize>>,
    pub(crate) is_closed: bool,
    pub(crate) unknown_outcomes: u64,
}

impl KeyedCalls {
    /// A new key, one without a result, or any old one.
    fn choose_key(&mut self) -> usize {
        let open = self.numbers.iter().position(Option::is_none);
        match (entropy::random_index(4), open) {
            (0, _) if !self.numbers.is_empty() => entropy::random_index(self.numbers.len()),
            (1, Some(key)) => key,
            _ if self.is_closed => open.unwrap_or(0),
            _ => {
                self.numbers.push(None);
                self.numbers.len() - 1
            }
        }
    }
}

pub(crate) fn configure(builder: Builder) -> Builder {
    builder.command(NEXT, |tx, ()| {
        let number = tx.get(COUNTERS, "row")?.unwrap_or(0) + 1;
        tx.put(COUNTERS, "row", &number);
        Ok(number)
    })
}

/// Never returns.
pub(crate) async fn keep_calling(handle: Handle, calls: &RefCell<KeyedCalls>, oracle: &Oracle) {
    let handle = handle.with_timeout(CALL_TIMEOUT);
    loop {
        sleep(PAUSE.mul_f64(entropy::random_fraction())).await;
        let key = calls.borrow_mut().choose_key();
        match handle
            .call_with_key(NEXT, KeyScope::Global, Some(&key.to_string()), &())
            .await
        {
            Ok(number) => {
                let first = *calls.borrow_mut().numbers[key].get_or_insert(number);
                let local = handle
                    .store()
                    .read_local()
                    .and_then(|snapshot| snapshot.get(COUNTERS, "row"));
                let local = local.ok().flatten().map_or(0, |row| row.value);
                if number != first || local < number {
                    oracle.violation(format!(
                        "key {key} got {first} and then {number}; its host reads {local}"
                    ));
                }
            }
            Err(CommandError::Unknown(_)) => calls.borrow_mut().unknown_outcomes += 1,
            Err(CommandError::NotExecuted(NotExecuted::Unavailable | NotExecuted::ResourceExhausted, _)) => {}
            Err(error) => oracle.violation(format!("key {key}: {error}")),
        }
    }
}
