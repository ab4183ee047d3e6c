//! Decides what is measured, and in which order.
//!
//! Quorate and etcd alternate after each measurement, and take turns going first, so that neither benefits
//! from the state in which the other leaves the machine.

use std::str::FromStr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    Put,
    /// Sends every put to the leader. `Put` spreads them over all members.
    PutAtLeader,
    /// Sends every put to one follower.
    PutAtFollower,
    /// Compares a key's version, and writes the key.
    Txn,
    /// Reads a key linearizably.
    Get,
    /// Reads a key from the member's local state.
    GetSerializable,
    /// Compares a key's version, and reads the key.
    ReadTxn,
    /// Writes 32 keys in one transaction.
    BatchTxn,
    /// Writes a value of 64 KiB.
    PutLarge,
    /// Reads a prefix of 100 keys.
    List,
    /// Reads a range of 4 keys.
    ListSmall,
    KeepAlive,
    /// Delivers events to the watchers of a key that is written at a fixed rate.
    Watch,
}

impl Op {
    const ALL: [Self; 13] = [
        Self::Put,
        Self::PutAtLeader,
        Self::PutAtFollower,
        Self::Txn,
        Self::Get,
        Self::GetSerializable,
        Self::ReadTxn,
        Self::BatchTxn,
        Self::PutLarge,
        Self::List,
        Self::ListSmall,
        Self::KeepAlive,
        Self::Watch,
    ];

    /// The name used on the command line and in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::PutAtLeader => "put-at-leader",
            Self::PutAtFollower => "put-at-follower",
            Self::Txn => "txn",
            Self::Get => "get",
            Self::GetSerializable => "get-serializable",
            Self::ReadTxn => "read-txn",
            Self::BatchTxn => "txn-32",
            Self::PutLarge => "put-64k",
            Self::List => "list",
            Self::ListSmall => "list-4",
            Self::KeepAlive => "keepalive",
            Self::Watch => "watch",
        }
    }
}

impl FromStr for Op {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|op| op.name() == name);
        found.ok_or_else(|| format!("use one of {}", Self::ALL.map(Self::name).join(", ")))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SystemKind {
    Etcd,
    Quorate,
}

impl SystemKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Quorate => "quorate",
        }
    }
}

/// An operation and its number of clients (or watchers).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Workload {
    pub(crate) op: Op,
    pub(crate) clients: usize,
}

impl Workload {
    const fn new(op: Op, clients: usize) -> Self {
        Self { op, clients }
    }
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || "expected OP:CLIENTS, such as put:4".to_owned();
        let (op, clients) = text.split_once(':').ok_or_else(expected)?;
        Ok(Self::new(op.parse()?, clients.parse().map_err(|_| expected())?))
    }
}

/// Typical application workloads. Reports show the geometric mean of their Quorate/etcd throughput ratios.
pub(crate) const ORDINARY: [Workload; 10] = [
    Workload::new(Op::Put, 1),
    Workload::new(Op::Put, 4),
    Workload::new(Op::Put, 16),
    Workload::new(Op::Put, 64),
    Workload::new(Op::Put, 256),
    Workload::new(Op::ReadTxn, 8),
    Workload::new(Op::BatchTxn, 8),
    Workload::new(Op::PutLarge, 8),
    Workload::new(Op::Get, 4),
    Workload::new(Op::Get, 256),
];
/// The reads with which a standby Milvus coordinator loads its metadata when it takes over. Reports show the
/// mean of [`ORDINARY`] with and without them.
pub(crate) const TAKEOVER_READS: [Workload; 2] = [
    Workload::new(Op::ListSmall, 32),
    Workload::new(Op::ListSmall, 160),
];
/// Measured with the ordinary workloads, but not part of their mean.
pub(crate) const OUTSIDE_MEAN: [Workload; 3] = [
    Workload::new(Op::List, 8),
    Workload::new(Op::PutAtLeader, 1),
    Workload::new(Op::PutAtFollower, 1),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ScheduledRun {
    pub(crate) workload: Workload,
    pub(crate) kind: SystemKind,
}

/// The workloads, in the order of the table.
pub(crate) fn workloads(ops: &[Op], clients: &[usize], watchers: &[usize]) -> Vec<Workload> {
    let workloads_of = |&op: &Op| {
        let counts = match op {
            Op::Watch => watchers,
            _ => clients,
        };
        counts.iter().map(move |&clients| Workload { op, clients })
    };
    ops.iter().flat_map(workloads_of).collect()
}

/// Orders all measurements. Each round runs every workload once on each system.
pub(crate) fn schedule(workloads: &[Workload], rounds: u32, systems: &[SystemKind]) -> Vec<ScheduledRun> {
    let mut runs = Vec::new();
    for round in 0..rounds as usize {
        for (index, &workload) in workloads.iter().enumerate() {
            let mut order = systems.to_vec();
            order.rotate_left((round + index) % systems.len().max(1));
            runs.extend(order.into_iter().map(|kind| ScheduledRun { workload, kind }));
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_names_round_trip() {
        for op in Op::ALL {
            assert_eq!(op.name().parse(), Ok(op));
        }
        assert!("steal".parse::<Op>().is_err());
        assert_eq!("list:8".parse(), Ok(Workload::new(Op::List, 8)));
        assert!("list".parse::<Workload>().is_err());
    }

    #[test]
    fn workloads_use_clients_or_watchers() {
        let workloads = workloads(&[Op::Put, Op::Watch], &[1, 64], &[100]);
        let got: Vec<(Op, usize)> = workloads
            .iter()
            .map(|workload| (workload.op, workload.clients))
            .collect();
        assert_eq!(got, [(Op::Put, 1), (Op::Put, 64), (Op::Watch, 100)]);
    }

    #[test]
    fn systems_take_turns() {
        let (a, b) = (
            Workload {
                op: Op::Put,
                clients: 1,
            },
            Workload {
                op: Op::Get,
                clients: 1,
            },
        );
        let (etcd, quorate) = (SystemKind::Etcd, SystemKind::Quorate);
        type Case<'a> = (&'a str, u32, &'a [SystemKind], &'a [(Workload, SystemKind)]);
        let cases: &[Case] = &[
            ("no rounds", 0, &[etcd, quorate], &[]),
            (
                "one system",
                2,
                &[quorate],
                &[(a, quorate), (b, quorate), (a, quorate), (b, quorate)],
            ),
            (
                "two systems",
                2,
                &[etcd, quorate],
                &[
                    (a, etcd),
                    (a, quorate),
                    (b, quorate),
                    (b, etcd),
                    (a, quorate),
                    (a, etcd),
                    (b, etcd),
                    (b, quorate),
                ],
            ),
        ];
        for (name, rounds, systems, want) in cases {
            let runs = schedule(&[a, b], *rounds, systems);
            let got: Vec<(Workload, SystemKind)> = runs.iter().map(|run| (run.workload, run.kind)).collect();
            assert_eq!(&got, want, "{name}");
        }
    }
}
