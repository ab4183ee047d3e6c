//! The program's tables, their invariants, and the writes that must keep them.

use std::collections::BTreeMap;

use quorate::{RowChange, Snapshot, StoreError, Table, Transaction, View};
use quorate_host::entropy;
use quorate_kv::{KvCompare, KvOp, KvOperand, KvPut, KvRelation, KvTxn};

/// The balances add up to 0, and none is below `-CREDIT`.
const ACCOUNTS: Table<i64> = Table::new("accounts");
/// The value is an id, which tells a parent from an earlier one of the same name.
const PARENTS: Table<i64> = Table::new("parents");
/// The key is `PARENT/NUMBER`, and the value is the parent's id.
const CHILDREN: Table<i64> = Table::new("children");
const COUNTERS: Table<i64> = Table::new("counters");
const CREDIT: i64 = 20;

/// A copy of the tables.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Rows([BTreeMap<String, i64>; 4]);

const TABLES: [Table<i64>; 4] = [ACCOUNTS, PARENTS, CHILDREN, COUNTERS];

impl Rows {
    pub(super) fn view() -> View<Self> {
        let apply = |table: usize| {
            move |rows: &mut Self, change: RowChange<i64>| {
                if let Some(old) = change.old {
                    rows.0[table].remove(&old.key);
                }
                rows.0[table].extend(change.new.map(|new| (new.key, new.value)));
            }
        };
        (1..TABLES.len()).fold(View::of(TABLES[0], apply(0)), |view, table| {
            view.and(TABLES[table], apply(table))
        })
    }

    pub(super) fn of(snapshot: &Snapshot) -> Self {
        Self(TABLES.map(|table| {
            snapshot
                .range(table, ..)
                .flatten()
                .map(|row| (row.key, row.value))
                .collect()
        }))
    }

    pub(super) fn count(&self) -> i64 {
        let [.., counters] = &self.0;
        counters.get("transactions").copied().unwrap_or(0)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let [accounts, parents, children, _] = &self.0;
        if accounts.values().sum::<i64>() != 0 || accounts.values().any(|balance| *balance < -CREDIT) {
            return Err(format!("the accounts are wrong: {accounts:?}"));
        }
        match children
            .iter()
            .find(|(key, id)| parents.get(&key[..1]) != Some(id))
        {
            Some((key, _)) => Err(format!("the child {key} has lost its parent")),
            None => Ok(()),
        }
    }
}

/// The accounts, the amount and the parent that a random number stands for.
fn arguments(random: u64) -> ([String; 2], i64, String) {
    let [_, from, amount, parent, ..] = random.to_le_bytes();
    let accounts = [from % 3, (from % 3 + 1) % 3].map(|account| account.to_string());
    (accounts, i64::from(amount) % CREDIT, (parent % 2).to_string())
}

pub(super) fn count(tx: &Transaction<'_>) -> Result<i64, StoreError> {
    Ok(tx.get(COUNTERS, "transactions")?.unwrap_or(0))
}

/// Makes a transfer, adds a child, or deletes a parent. Returns the position of the transaction among all.
pub(super) fn change(tx: &mut Transaction<'_>, random: u64) -> Result<i64, StoreError> {
    let ([from, to], amount, parent) = arguments(random);
    match (random % 3, tx.get(PARENTS, &parent)?) {
        (0, _) => {
            let left = tx.get(ACCOUNTS, &from)?.unwrap_or(0) - amount;
            if left >= -CREDIT {
                tx.put(ACCOUNTS, &from, &left);
                tx.put(ACCOUNTS, &to, &(tx.get(ACCOUNTS, &to)?.unwrap_or(0) + amount));
            }
        }
        (_, None) => tx.put(PARENTS, &parent, &tx.id()?.cast_signed()),
        (1, Some(id)) => tx.insert(CHILDREN, &format!("{parent}/{}", tx.id()?), &id)?,
        (_, Some(_)) => {
            for child in Vec::from_iter(tx.prefix(CHILDREN, &format!("{parent}/"))) {
                tx.delete(CHILDREN, &child?.0);
            }
            tx.delete(PARENTS, &parent);
        }
    }
    let position = count(tx)? + 1;
    tx.put(COUNTERS, "transactions", &position);
    Ok(position)
}

/// A transfer or a new child, as an etcd client would write it.
pub(super) fn outside_write(snapshot: &Snapshot) -> Option<KvTxn> {
    let random = entropy::random_u64();
    let (accounts, amount, parent) = arguments(random);
    let mut txn = KvTxn::default();
    if !random.is_multiple_of(3) {
        let row = snapshot.get(PARENTS, &parent).ok()??;
        txn.compares
            .push(unchanged(format!("/tables/parents/{parent}"), row.revision));
        txn.success
            .push(put(format!("/tables/children/{parent}/{random}"), row.value));
        return Some(txn);
    }
    for (account, amount) in accounts.iter().zip([-amount, amount]) {
        let row = snapshot.get(ACCOUNTS, account).ok()??;
        let balance = Some(row.value + amount).filter(|balance| *balance >= -CREDIT)?;
        let key = format!("/tables/accounts/{account}");
        txn.compares.push(unchanged(key.clone(), row.revision));
        txn.success.push(put(key, balance));
    }
    Some(txn)
}

fn unchanged(key: String, revision: u64) -> KvCompare {
    KvCompare {
        key: key.into(),
        range_end: Default::default(),
        relation: KvRelation::Equal,
        operand: KvOperand::Mod(revision.cast_signed()),
    }
}

fn put(key: String, value: i64) -> KvOp {
    KvOp::Put(KvPut {
        key: key.into(),
        value: value.to_string().into(),
        ..KvPut::default()
    })
}
