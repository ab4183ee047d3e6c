//! Tests that `quorate dev` starts, and that it cleans up no matter how it exits.

use rustix::process::Signal;

use super::process::{DevProcess, dir_entries, running_pids};
use crate::test_cluster::run_quorate;

#[test]
fn quit_leaves_no_process_and_no_directory() {
    let mut dev = DevProcess::start_ready(&[]);
    let text = dev.output.join("\n");
    for want in [
        "starting 3 replicas in ",
        "replica c: clients 127.0.0.1:",
        "console http://127.0.0.1:",
        "leader ",
        "demo catalog: database demo with 3 collections",
        "use --empty for an idle cluster",
        "etcd endpoints 127.0.0.1:",
        "quorate status --seeds 127.0.0.1:",
    ] {
        assert!(text.contains(want), "{want} is missing in\n{text}");
    }
    dev.wait_for("all 8 workers have their sessions");
    assert_eq!(dir_entries(dev.temp_dir.path()).len(), 1);
    dev.send_line("quit");
    dev.assert_clean_exit();
}

#[test]
fn an_empty_cluster_has_no_data_and_gets_no_writes() {
    let mut dev = DevProcess::start(&["--empty"]);
    dev.wait_for("no simulated workers, collections or load");
    let line = dev.wait_for("  seeds ");
    let seeds = line.rsplit(' ').next().unwrap();
    dev.wait_for("running; try");
    dev.send_line("kill leader");
    dev.wait_for("the outage is not measured with --empty");
    let rows = |command: &[&str]| {
        let output =
            run_quorate(&[command, &["--seeds", seeds, "-o", "json", "--deadline-ms", "60s"]].concat());
        assert_eq!(output.code, Some(0), "{output:?}");
        output.out
    };
    assert_eq!(rows(&["sessions", "list"]), "");
    // Only the default database. The simulated load needs the demo database.
    assert_eq!(rows(&["catalog", "database", "list"]).lines().count(), 1);
    dev.send_line("quit");
    dev.assert_clean_exit();
}

#[test]
fn signals_leave_no_process_and_no_directory() {
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        let mut dev = DevProcess::start_ready(&["--replicas", "1", "--workers", "1"]);
        dev.signal(signal);
        dev.assert_clean_exit();
    }
}

#[test]
fn a_hangup_does_not_stop_the_cluster_under_nohup() {
    let mut dev = DevProcess::with_hangup_action(&["--replicas", "1", "--workers", "1"], libc::SIG_IGN);
    dev.wait_for("started, pid");
    dev.signal(Signal::HUP);
    dev.wait_for("all 1 workers have their sessions");
    dev.send_line("quit");
    dev.assert_clean_exit();
}

#[test]
fn a_signal_during_startup_leaves_no_process_and_no_directory() {
    let mut dev = DevProcess::start(&[]);
    dev.wait_for("started, pid");
    dev.signal(Signal::INT);
    dev.assert_clean_exit();
}

#[test]
fn a_paused_replica_is_not_left_behind() {
    let mut dev = DevProcess::start_ready(&["--workers", "0"]);
    dev.send_line("pause leader");
    dev.wait_for("pause ");
    dev.signal(Signal::TERM);
    dev.assert_clean_exit();
}

#[test]
fn replicas_exit_when_the_command_is_killed() {
    let mut dev = DevProcess::start_ready(&["--replicas", "1", "--workers", "0"]);
    let pids = dev.replica_pids();
    dev.signal(Signal::KILL);
    assert_eq!(dev.wait_for_exit().code(), None);
    let started_at = std::time::Instant::now();
    while !running_pids(&pids).is_empty() {
        assert!(started_at.elapsed().as_secs() < 60, "{pids:?} are still running");
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

#[test]
fn end_of_input_does_not_stop_the_cluster() {
    let mut dev = DevProcess::start(&["--replicas", "1", "--workers", "1"]);
    dev.close_stdin();
    dev.wait_for("all 1 workers have their sessions");
    dev.signal(Signal::TERM);
    dev.assert_clean_exit();
}

#[test]
fn closed_output_stops_the_command() {
    let mut dev = DevProcess::start_ready(&["--replicas", "1", "--workers", "0"]);
    dev.close_stdout();
    dev.assert_clean_exit();
}

#[test]
fn a_cluster_in_a_named_directory_is_kept_and_can_be_restarted() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("cluster");
    let flags = ["--workers", "2", "--dir", path.to_str().unwrap()];
    let mut dev = DevProcess::start_ready(&flags);
    let mut second = DevProcess::start(&flags);
    assert_eq!(second.wait_for_exit().code(), Some(1)); // It must refuse a directory that is in use.
    dev.send_line("quit");
    dev.assert_clean_exit();
    assert!(
        dev.output
            .iter()
            .any(|line| line.contains("data and logs are kept")),
        "{:?}",
        dev.output
    );

    let mut restarted = DevProcess::start_ready(&flags);
    for label in ["seeds ", "any running replica: "] {
        let addresses = |dev: &DevProcess| {
            let found = dev.output.iter().find_map(|line| line.split_once(label));
            found.unwrap().1.to_owned()
        };
        assert_eq!(addresses(&dev), addresses(&restarted));
    }
    restarted.wait_for("all 2 workers have their sessions");
    restarted.send_line("quit");
    restarted.assert_clean_exit();
    assert!(path.join("a/data").exists());

    let mut resized = DevProcess::start(&["--replicas", "5", "--dir", path.to_str().unwrap()]);
    assert_eq!(resized.wait_for_exit().code(), Some(2));
}

#[test]
fn a_temporary_directory_can_be_kept() {
    let mut dev = DevProcess::start_ready(&["--replicas", "1", "--workers", "0", "--keep"]);
    dev.send_line("quit");
    let pids = dev.replica_pids();
    assert_eq!(dev.wait_for_exit().code(), Some(0));
    assert_eq!(running_pids(&pids), Vec::<u32>::new());
    assert_eq!(dir_entries(dev.temp_dir.path()).len(), 1);
}
