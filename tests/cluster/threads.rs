//! Checks the scheduling priorities of a replica's threads (`crates/quorate/src/threads.rs`).

use std::collections::BTreeMap;

use rustix::io::Errno;

use crate::support::TestCluster;

/// Returns the nice values of a process's threads, by thread name.
fn niceness(pid: u32) -> BTreeMap<String, Vec<i32>> {
    let mut threads: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for thread in std::fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
        let stat = match std::fs::read_to_string(thread.unwrap().path().join("stat")) {
            // The thread has ended since the directory was listed.
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::SRCH)) => {
                continue;
            }
            stat => stat.unwrap(),
        };
        let (before, after) = stat.rsplit_once(") ").unwrap();
        let name = before.split_once('(').unwrap().1.to_owned();
        // In proc(5), the nice value is field 19, and field 3 is the first after the name.
        let nice = after.split(' ').nth(19 - 3).unwrap().parse().unwrap();
        threads.entry(name).or_default().push(nice);
    }
    threads
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_threads_do_not_yield_to_other_processes() {
    let cluster = TestCluster::start(1).await;
    let threads = niceness(cluster.processes()[0].pid().unwrap());
    let (consensus, clients) = (&threads["consensus"], &threads["clients"]);
    assert!(clients.len() >= 2, "{threads:?}");
    assert!(consensus.iter().min() == clients.iter().max(), "{threads:?}");
}
