//! Tests that `quorate dev` reports invalid flags, ports and directories clearly, and starts nothing.

use std::process::Command;

fn run(flags: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .arg("dev")
        .args(flags)
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "");
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

#[test]
fn invalid_flags_exit_with_2_and_a_helpful_error() {
    let unrelated_dir = tempfile::tempdir().unwrap();
    std::fs::write(unrelated_dir.path().join("thesis.tex"), "").unwrap();
    let unrelated_dir = unrelated_dir.path().to_str().unwrap();
    let cases: [(&[&str], &str); 6] = [
        (&["--replicas", "2"], "a cluster has 1, 3 or 5 replicas"),
        (&["--profile", "moon"], "choose lan, zone or region"),
        (&["--workers", "many"], "invalid value 'many'"),
        (&["--keep", "--dir", "x"], "cannot be used with"),
        (&["--nonsense"], "unexpected argument"),
        (
            &["--plain", "--dir", unrelated_dir],
            "is not empty and was not created by quorate dev",
        ),
    ];
    for (flags, want) in cases {
        let (code, error) = run(flags);
        assert_eq!(code, Some(2), "{flags:?}: {error}");
        assert!(error.contains(want), "{flags:?}: {error}");
    }
}

#[test]
fn port_in_use_exits_with_1() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let (code, error) = run(&["--plain", "--port", &port]);
    assert_eq!(code, Some(1), "{error}");
    assert!(
        error.contains(&format!("cannot listen on port {port}")),
        "{error}"
    );
}

#[test]
fn unusable_directory_exits_with_1() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("file");
    std::fs::write(&file, "").unwrap();
    let (code, error) = run(&["--plain", "--dir", file.to_str().unwrap()]);
    assert_eq!(code, Some(1), "{error}");
    assert!(
        error.contains("cannot be used") && error.lines().count() == 1,
        "{error}"
    );
}
