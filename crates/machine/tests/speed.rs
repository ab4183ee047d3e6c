//! Informal measurements of applying, reading and copying state. Run them with `cargo test --release -p
//! quorate-machine --test speed -- --ignored --nocapture`.

#![allow(clippy::unwrap_used)]

use std::convert::Infallible;
use std::fs;

use bytes::Bytes;
use quorate_coordinator::{
    AllocId, AlterCollection, Binlog, BinlogFile, BinlogKind, CollectionId, CompactedSegment,
    CompleteCompaction, CreateCollection, CreatePartition, DataCommand, DataType, DropCollection, Field, Job,
    JobKind, LeaseId, OpenSession, PartitionId, RowRequest, SaveBinlogPaths, Schema, SegmentFilter,
    SegmentId, SegmentReport, SegmentState, WorkCommand, WorkItemId, WorkMove, Worker, WorkerId, WorkerKind,
};
use quorate_machine::{Command, Machine, RequestId, StateImage};
use quorate_state::PageRequest;
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::{ClientId, Epoch, Index};

/// The CPU time of this thread in nanoseconds, which other processes on a busy machine do not affect.
fn thread_cpu_ns() -> u64 {
    let stat = fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    stat.split(' ').next().unwrap().parse().unwrap()
}

fn print_mean_time(name: &str, start: u64, count: usize) {
    let each = (thread_cpu_ns() - start) as f64 / 1e3 / count as f64;
    println!("{name:<44} {each:>8.2} us each");
}

const CLIENT: ClientId = ClientId(7);

fn schema() -> Schema {
    let mut id = Field::new("id", DataType::Int64);
    id.primary_key = true;
    let mut vector = Field::new("vector", DataType::FloatVector);
    vector.dimension = 768;
    let mut title = Field::new("title", DataType::VarChar);
    title.max_length = 256;
    Schema {
        fields: vec![
            id,
            vector,
            title,
            Field::new("year", DataType::Int32),
            Field::new("json", DataType::Json),
        ],
        dynamic_fields: true,
    }
}

struct Bench {
    machine: Machine,
    next_index: u64,
}

impl Bench {
    /// Applies entries and prints the mean time of each. With `publish`, keeps an `StateImage` (a read-only view
    /// of the state) after each entry, as a replica that publishes after every entry would.
    fn run(&mut self, name: &str, publish: bool, entries: Vec<Bytes>) {
        let mut image: Option<StateImage> = None;
        let count = entries.len();
        let start = thread_cpu_ns();
        for entry in entries {
            let applied = self.machine.apply(Index(self.next_index), &entry).unwrap();
            assert!(applied.outcome.is_ok(), "{:?}", applied.outcome);
            self.next_index += 1;
            if publish {
                image = Some(self.machine.image());
            }
        }
        print_mean_time(name, start, count);
        drop(image);
    }
}

fn entries(count: u64, command: impl Fn(u64) -> Command) -> Vec<Bytes> {
    (0..count).map(|n| command(n).encode(n, None)).collect()
}

fn with_request_ids(count: u64, from: u64, command: impl Fn(u64) -> Command) -> Vec<Bytes> {
    let request = |sequence: u64| RequestId {
        client: CLIENT,
        sequence,
        floor: sequence.saturating_sub(100),
    };
    (from..from + count)
        .map(|n| command(n).encode(n, Some(request(n))))
        .collect()
}

fn time<T>(name: &str, count: usize, mut run: impl FnMut(usize) -> T) {
    let start = thread_cpu_ns();
    for n in 0..count {
        std::hint::black_box(run(n));
    }
    print_mean_time(name, start, count);
}

#[test]
#[ignore = "a measurement; run it in release"]
fn catalog_session_and_snapshot_costs() {
    let mut bench = Bench {
        machine: Machine::genesis(),
        next_index: 0,
    };
    let collection = |n| Command::from(CreateCollection::new(format!("collection_{n:06}"), schema()));
    let partition = |n: u64| {
        Command::from(CreatePartition {
            collection: format!("collection_{:06}", n % 1000),
            name: format!("partition_{n}"),
            ..CreatePartition::default()
        })
    };
    bench.run(
        "create collection, 0 to 40,000",
        false,
        entries(40_000, collection),
    );
    bench.run(
        "create partition, 80,000 objects",
        false,
        entries(5_000, partition),
    );
    println!("{:?}", bench.machine.image().counts());

    bench.run(
        "create collection",
        false,
        entries(5_000, |n| collection(100_000 + n)),
    );
    bench.run(
        "create collection, image after each",
        true,
        entries(9_000, |n| collection(200_000 + n)),
    );
    bench.run(
        "create partition, image after each",
        true,
        entries(5_000, |n| partition(100_000 + n)),
    );
    let alter = |n: u64| {
        Command::from(AlterCollection {
            name: format!("collection_{n:06}"),
            set: [("k".to_owned(), n.to_string())].into(),
            ..AlterCollection::default()
        })
    };
    bench.run("alter collection, image after each", true, entries(10_000, alter));
    let session = |n: u64| {
        Command::from(OpenSession {
            worker: Worker {
                kind: WorkerKind::QueryNode,
                name: format!("q{n}"),
                address: "h:1".into(),
                zone: "z".into(),
                resource_group: "g".into(),
                capacity: [("slots".to_owned(), 8)].into(),
            },
            ttl_ms: 10_000,
        })
    };
    bench.run("open session, image after each", true, entries(10_000, session));
    let ids = |_| Command::from(AllocId { count: 10 });
    bench.run("allocate ids", false, entries(100_000, ids));
    let register = Command::RegisterClient { client: CLIENT };
    bench.run("register client", false, vec![register.encode(0, None)]);
    bench.run(
        "allocate ids, request id",
        false,
        with_request_ids(100_000, 1, ids),
    );
    bench.run(
        "create collection, request id, image after each",
        true,
        with_request_ids(300, 300_000, collection),
    );

    let image = bench.machine.image();
    time("image", 100_000, |_| bench.machine.image());
    time("digest", 100_000, |_| image.digest());
    time("describe collection", 10_000, |n| {
        image
            .describe_collection("", &format!("collection_{n:06}"))
            .unwrap()
    });
    time("has collection", 10_000, |n| {
        image.has_collection("", &format!("collection_{n:06}"))
    });
    time("list 100 collections", 1000, |_| {
        image.list_collections("", &PageRequest::default()).unwrap()
    });
    let mut bytes = 0;
    time("snapshot, written", 1, |_| {
        bytes = image.snapshot_records().map(|record| record.len()).sum::<usize>()
    });
    println!("snapshot of {bytes} bytes");
    let records: Vec<_> = image.snapshot_records().collect();
    time("snapshot, restored", 1, |_| {
        Machine::restore(records.iter().cloned().map(Ok::<_, Infallible>)).unwrap()
    });
    time("snapshot, restored by restore_trusted", 1, |_| {
        Machine::restore_trusted(records.iter().cloned().map(Ok::<_, Infallible>)).unwrap()
    });
    time("audit", 1, |_| image.audit().unwrap());
}

#[test]
#[ignore = "a measurement; run it in release"]
fn largest_command_costs() {
    let mut bench = Bench {
        machine: Machine::genesis(),
        next_index: 0,
    };
    let keyed = || {
        let mut create = CreateCollection::new("keyed", schema());
        create.schema.fields[3] = Field::new("tenant", DataType::Int64);
        create.schema.fields[3].partition_key = true;
        create.partitions = 4096;
        Command::from(create)
    };
    let drop = || {
        Command::from(DropCollection {
            name: "keyed".into(),
            ..DropCollection::default()
        })
    };
    let both = |n: u64| if n.is_multiple_of(2) { keyed() } else { drop() };
    bench.run("create or drop 4,096 partitions at once", true, entries(20, both));
}

fn resident_bytes() -> u64 {
    let statm = fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = statm.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4096
}

/// The binlogs of one flush: rows and statistics.
fn binlogs(id: u64, rows: u64) -> Vec<Binlog> {
    let log = |id, kind| Binlog {
        id,
        kind,
        rows,
        files: (100..107)
            .map(|field| BinlogFile {
                field,
                bytes: 70_000_000,
            })
            .collect(),
    };
    vec![log(id, BinlogKind::Insert), log(id + 1, BinlogKind::Statistics)]
}

#[test]
#[ignore = "a measurement; run it in release"]
fn segment_costs() {
    const FAN_OUT: u64 = 256;
    let mut bench = Bench {
        machine: Machine::genesis(),
        next_index: 0,
    };
    let (collection, shard) = (CollectionId(2), 0);
    let mut run = |name: &str, timestamp_ms, commands: Vec<Command>| {
        let entries = commands.iter().map(|command| command.encode(timestamp_ms, None));
        bench.run(name, false, entries.collect());
        bench.machine.image()
    };
    let worker = Worker {
        kind: WorkerKind::DataNode,
        name: "d".into(),
        address: "h:1".into(),
        zone: String::new(),
        resource_group: String::new(),
        capacity: [].into(),
    };
    let work_move = WorkMove {
        work: WorkItemId::DataChannel { collection, shard },
        from: None,
        to: WorkerId(4),
    };
    let moves = vec![work_move];
    let wanted = RowRequest {
        collection,
        partition: PartitionId(3),
        shard,
        rows: 1_000,
    };
    let assign = || Command::from(DataCommand::AssignSegment { wanted: vec![wanted] });
    let level = FEATURE_LEVEL_MAX;
    let image = run(
        "set up a collection and its data node",
        1,
        vec![
            Command::RaiseFeatureLevel { level },
            Command::from(CreateCollection::new("books", schema())),
            Command::from(OpenSession {
                worker,
                ttl_ms: 10_000,
            }),
            Command::from(WorkCommand::Assign { moves }),
            assign(),
            Command::from(DataCommand::Flush {
                collection,
                segments: vec![],
            }),
        ],
    );
    let first = image.unflushed_segments(collection, shard).next().unwrap().id;
    let saved = SegmentReport {
        segment: first,
        checkpoint: 9,
        state: Some(SegmentState::Flushed),
        binlogs: binlogs(1 << 40, u64::MAX >> 8),
    };
    let save = SaveBinlogPaths {
        session: LeaseId(4),
        epoch: Epoch(1),
        collection,
        shard,
        segments: vec![saved],
    };
    run(
        "flush the first segment",
        9_000,
        vec![
            Command::from(DataCommand::SaveBinlogPaths(save)),
            Command::from(AllocId { count: 1_000_000 }),
        ],
    );

    // Compactions split each segment into `FAN_OUT` segments, to create many segments quickly.
    let ids = first.0 + 1..;
    let mut ids = ids.map(SegmentId);
    let mut split = vec![(first, 1u32, u64::MAX >> 8)];
    // Earlier rounds have allocated the working memory, so the last round measures only the segments.
    let mut segment_bytes = 0;
    for segments in [1, FAN_OUT as usize, 384, 384] {
        let mut next = Vec::new();
        let compact = |(id, version, rows): (SegmentId, u32, u64)| {
            let outputs: Vec<_> = ids.by_ref().take(FAN_OUT as usize).collect();
            next.extend(outputs.iter().map(|id| (*id, 0, rows / FAN_OUT)));
            let output = |id: SegmentId| CompactedSegment {
                id,
                binlogs: binlogs((1 << 40) + 2 * id.0, rows / FAN_OUT),
            };
            Command::from(DataCommand::CompleteCompaction(CompleteCompaction {
                collection,
                inputs: vec![(id, version)],
                outputs: outputs.into_iter().map(output).collect(),
            }))
        };
        let commands = split.drain(..segments).map(compact).collect();
        let before = resident_bytes();
        run("compaction of one segment into 256", 9_000, commands);
        segment_bytes = resident_bytes().saturating_sub(before) / next.len() as u64;
        split.append(&mut next);
    }
    let image = run(
        "reserve rows in a segment",
        9_000,
        (0..10_000).map(|_| assign()).collect(),
    );
    let (size, counts) = (image.data_size(collection, None).unwrap(), image.counts());
    println!(
        "{} segments use {segment_bytes} bytes each, including watch history; the stored row is {} bytes",
        size.segments,
        counts.row_bytes / size.segments
    );
    println!("watch history: {} bytes in all", counts.history_bytes);
    time("a page of 100 segments", 1_000, |_| {
        image.list_segments(collection, &SegmentFilter::default(), &PageRequest::default())
    });
    let open = SegmentFilter {
        states: vec![SegmentState::Growing],
        ..SegmentFilter::default()
    };
    time("list only the growing segments", 1_000, |_| {
        image.list_segments(collection, &open, &PageRequest::default())
    });
    drop(image);
    let job = Job {
        kind: JobKind::DropCollectionSegments,
        collection,
        part: 0,
    };
    run(
        "dropping the collection",
        9_000,
        vec![Command::from(DropCollection {
            database: String::new(),
            name: "books".into(),
        })],
    );
    let steps = vec![Command::from(WorkCommand::Step(job)); 100];
    run("a step of dropping its segments", 9_000, steps);
}
