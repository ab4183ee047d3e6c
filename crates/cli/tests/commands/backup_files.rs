//! Tests where `quorate snapshot save` writes: beside other saves, and through pipes and links.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use serde_json::Value;

use crate::test_cluster::{CommandOutput, TestCluster, file_names, run, run_quorate, run_with_closed_output};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn assert_whole(backup: &Path) {
    let output = run_quorate(&["snapshot", "inspect", text(backup)]);
    assert_eq!(output.code, Some(0), "{output:?}");
}

fn save_together(cluster: &TestCluster, arguments: &[&str]) -> [CommandOutput; 3] {
    let commands = [(); 3].map(|()| cluster.command(&[&["snapshot", "save"], arguments].concat()));
    let running = commands.map(|command| thread::spawn(|| run(command)));
    running.map(|save| save.join().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_saves_into_a_directory_all_succeed() {
    let cluster = TestCluster::start(1).await;
    for (keep, want) in [("24", 3), ("1", 1)] {
        let directory = tempfile::tempdir().unwrap();
        let saves = save_together(&cluster, &[text(directory.path()), "--keep", keep, "-o", "json"]);
        let mut reported = saves.map(|save| {
            assert_eq!(save.code, Some(0), "{save:?}");
            let view: Value = serde_json::from_str(&save.out).unwrap();
            view["file"].as_str().unwrap().to_owned()
        });
        reported.sort();
        let found = file_names(directory.path());
        let found = Vec::from_iter(found.iter().map(|name| directory.path().join(name)));
        assert_eq!(found, Vec::from_iter(reported[3 - want..].iter().map(Path::new)));
        found.iter().for_each(|backup| assert_whole(backup));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_simultaneous_saves_to_one_file_only_one_succeeds_unless_they_force_it() {
    let cluster = TestCluster::start(1).await;
    for (flags, want) in [(&[][..], 1), (&["--force"], 3)] {
        let directory = tempfile::tempdir().unwrap();
        let backup = directory.path().join("b.snap");
        let saves = save_together(&cluster, &[&[text(&backup)], flags].concat());
        let failed = Vec::from_iter(saves.iter().filter(|save| save.code != Some(0)));
        assert_eq!(failed.len(), 3 - want, "{saves:?}");
        assert!(failed.iter().all(|save| save.err.contains("exists")), "{saves:?}");
        assert_eq!(file_names(directory.path()), ["b.snap"]);
        assert_whole(&backup);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_can_be_a_pipe() {
    let cluster = TestCluster::start(1).await;
    let directory = tempfile::tempdir().unwrap();
    let [pipe, stdout, received] = ["pipe", "stdout", "received"].map(|name| directory.path().join(name));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let save = cluster.command(&["snapshot", "save", text(&pipe)]);
    let save = thread::spawn(|| run(save));
    assert_whole(&pipe);
    assert_eq!(save.join().unwrap().code, Some(0));

    symlink("/dev/stdout", &stdout).unwrap();
    let mut save = cluster.command(&["snapshot", "save", text(&stdout), "--force"]);
    let saved = save.stdout(Stdio::piped()).output().unwrap();
    assert!(saved.status.success() && stdout.is_symlink());
    fs::write(&received, saved.stdout).unwrap();
    assert_whole(&received);

    // As after `> received`, under the usual umask.
    fs::set_permissions(&received, fs::Permissions::from_mode(0o644)).unwrap();
    let mut save = cluster.command(&["snapshot", "save", "-"]);
    let saved = save
        .stdout(fs::File::create(&received).unwrap())
        .output()
        .unwrap();
    assert!(saved.status.success(), "{saved:?}");
    assert_whole(&received);
    assert_eq!(
        fs::metadata(&received).unwrap().permissions().mode() & 0o777,
        0o600
    );

    let export = ["snapshot", "export", text(&received), text(&pipe), "--force"];
    run_quorate(&export).assert_failed(2, &export);
    assert!(!pipe.is_file());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_is_followed_and_kept() {
    let cluster = TestCluster::start(1).await;
    let directory = tempfile::tempdir().unwrap();
    let [link, target, socket] = ["link", "target", "socket"].map(|name| directory.path().join(name));
    symlink("target", &link).unwrap();
    let forced = ["snapshot", "save", text(&link), "--force"];
    assert!(cluster.fails(&forced).contains("cannot follow the link"));
    fs::write(&target, "an earlier backup").unwrap();
    assert!(cluster.fails(&forced[..3]).contains("exists"));
    cluster.succeeds(&forced);
    assert!(link.is_symlink());
    assert_whole(&target);

    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let line = cluster.fails(&["snapshot", "save", text(&socket), "--force"]);
    assert!(line.contains("neither a file nor a pipe"), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_backups_are_deleted_even_if_the_output_is_closed() {
    let cluster = TestCluster::start(1).await;
    let directory = tempfile::tempdir().unwrap();
    let old = directory.path().join("quorate-20200101T000000Z.snap");
    cluster.succeeds(&["snapshot", "save", text(&old)]);
    let saved =
        run_with_closed_output(cluster.command(&["snapshot", "save", text(directory.path()), "--keep", "1"]));
    assert!(saved.code == Some(0) && !old.exists(), "{saved:?}");
    assert_eq!(file_names(directory.path()).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backups_of_another_cluster_are_pruned_only_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let theirs = ["quorate-20200101T000000Z.snap", "quorate-20200102T000000Z.snap"];
    let other = TestCluster::start(1).await;
    for name in theirs {
        other.succeeds(&["snapshot", "save", text(&directory.path().join(name))]);
    }
    drop(other);

    let cluster = TestCluster::start(1).await;
    for (flags, want) in [
        (&[][..], &theirs[..]),
        (&[], &theirs),
        (&["--prune-other-clusters"], &theirs[1..]),
    ] {
        let saved = cluster.run(
            &[
                &["snapshot", "save", text(directory.path()), "--keep", "1"],
                flags,
            ]
            .concat(),
        );
        assert!(
            saved.code == Some(0) && saved.err.contains("other cluster ids"),
            "{saved:?}"
        );
        let names = file_names(directory.path());
        assert_eq!(names[..names.len() - 1], *want, "{flags:?}");
    }
}
