//! The table and the command, with a new field in the request and in the response. Neither is ever null.

use quorate::{Command, CommandError, Table, Transaction};
use serde::{Deserialize, Serialize};

/// The number of tickets that each event has sold.
pub const SOLD: Table<u64> = Table::new("sold");
pub const BUY: Command<Order, Ticket, SoldOut> = Command::new("buy").allow_unknown_fields();
const SEATS: u64 = 50_000;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    pub event: String,
    /// The name to print on the ticket.
    pub holder: Option<String>,
    pub wants_aisle: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Ticket {
    pub number: u64,
    pub holder: Option<String>,
    #[serde(default)]
    pub row: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SoldOut;

pub fn buy(tx: &mut Transaction, order: &Order) -> Result<Ticket, CommandError<SoldOut>> {
    let number = tx.get(SOLD, &order.event)?.unwrap_or(0) + 1;
    if number > SEATS {
        return Err(CommandError::Rejected(SoldOut));
    }
    tx.put(SOLD, &order.event, &number);
    let holder = order.holder.clone();
    Ok(Ticket { number, holder, row: number.div_ceil(20) })
}
