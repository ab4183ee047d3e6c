//! Tests of alternative spellings of flags and variables, and of `config --check`, help, version and man
//! pages.

use std::fs;

use serde_json::Value;

use crate::test_cluster::{CommandOutput, TestCluster, quorate, run, run_quorate};

fn with_variables(line: &str, variables: &[(&str, &str)]) -> CommandOutput {
    let mut command = quorate(&line.split(' ').collect::<Vec<_>>());
    command.envs(variables.iter().copied());
    run(command)
}

#[tokio::test(flavor = "multi_thread")]
async fn spellings_of_the_connection_flags_give_the_same_result() {
    let cluster = TestCluster::start(1).await;
    let want = cluster.succeeds(&["catalog", "database", "list", "--output", "json"]);
    let seed = cluster.local.seeds().remove(0);
    let url = format!("http://{seed}/,");
    let cases: [(String, &[(&str, &str)]); 5] = [
        (format!("--endpoints {url} -o json"), &[]),
        (format!("--endpoints={seed} --seeds {url} -w JSON"), &[]),
        (
            format!("--seeds {seed} --write-out=json"),
            &[("QUORATE_SEEDS", "")],
        ),
        (
            "-ojson".to_owned(),
            &[
                ("QUORATE_SEEDS", &url),
                ("QUORATE_TLS_CA", ""),
                ("QUORATE_TLS_KEY", ""),
            ],
        ),
        (
            "-ojson".to_owned(),
            &[("QUORATE_ENDPOINTS", &url), ("QUORATE_SEEDS", "")],
        ),
    ];
    for (flags, variables) in cases {
        let output = with_variables(
            &format!("catalog database list --deadline-ms 1m {flags}"),
            variables,
        );
        assert_eq!(
            (output.out.as_str(), output.err.as_str()),
            (want.as_str(), ""),
            "{flags} {variables:?}"
        );
    }
}

#[test]
fn config_check_rejects_what_serve_rejects() {
    let home = tempfile::tempdir().unwrap();
    let write = |more: &str| {
        let text = format!("name = 'a'\nreplicas = ['a=127.0.0.1,b=127.0.0.2,c=127.0.0.3']\n{more}");
        fs::write(home.path().join("q.toml"), text).unwrap();
    };
    let home = ("HOME", home.path().to_str().unwrap());
    let cases = [
        ("log = 'verbose'", ("QUORATE_LOG", ""), "for log in line 3"),
        (
            "bind = '127.0.0.1:2379'",
            ("QUORATE_LOG", ""),
            "for bind in line 3",
        ),
        (
            "http = '127.0.0.1:http'",
            ("QUORATE_LOG", ""),
            "for http in line 3",
        ),
        ("", ("QUORATE_PROFILE", "fast"), "for QUORATE_PROFILE"),
    ];
    for (more, variable, want) in cases {
        write(more);
        let checked = with_variables("config --check ~/q.toml", &[home, variable]);
        checked.assert_failed(2, &[more]);
        assert!(checked.err.contains(want), "{checked:?}");
        let served = with_variables("serve --config ~/q.toml", &[home, variable]);
        assert_eq!((served.code, served.err), (checked.code, checked.err));
    }
    write("");
    let checked = with_variables(
        "config --check ~/q.toml --name b",
        &[home, ("QUORATE_DATADIR", "d")],
    );
    assert!(checked.out.ends_with("is valid: replica b of 3\n"), "{checked:?}");
    assert!(
        checked
            .err
            .contains("QUORATE_DATADIR; did you mean QUORATE_DATA_DIR?"),
        "{checked:?}"
    );
}

#[test]
fn a_replica_on_a_network_passes_the_check_with_a_created_secret() {
    use std::os::unix::fs::PermissionsExt;

    let directory = tempfile::tempdir().unwrap();
    let (secret, config) = (directory.path().join("secret"), directory.path().join("q.toml"));
    fs::write(config, "name = 'a'\nreplicas = 'a=10.0.0.1'").unwrap();
    let at_home = |line| with_variables(line, &[("HOME", directory.path().to_str().unwrap())]);
    let refused = at_home("config --check ~/q.toml");
    refused.assert_failed(2, &[]);
    let leads_with_upgrade = |error: &str| {
        error
            .split_once("quorate secret create")
            .unwrap()
            .0
            .contains("upgrade")
    };
    assert!(!leads_with_upgrade(&refused.err), "{refused:?}");
    fs::write(directory.path().join("IDENTITY"), "").unwrap();
    let refused = at_home("config --check ~/q.toml --data-dir ~/");
    assert!(leads_with_upgrade(&refused.err), "{refused:?}");

    assert_eq!(at_home("secret create ~/secret").code, Some(0));
    let created = fs::read_to_string(&secret).unwrap();
    assert_eq!(fs::metadata(&secret).unwrap().permissions().mode() & 0o777, 0o600);
    at_home("secret create ~/secret").assert_failed(1, &[]);
    assert_eq!(fs::read_to_string(&secret).unwrap(), created);
    let printed = at_home("secret create -").out;
    assert!(printed.len() == created.len() && printed != created, "{printed}");
    let checked = at_home("config --check ~/q.toml --secret-file ~/secret");
    assert_eq!(checked.code, Some(0), "{checked:?}");
}

#[test]
fn help_version_completions_and_man_pages() {
    let cases = [
        ("--help", "assigns work to workers"),
        ("help", "serves etcd's API"),
        ("help snapshot save", "Usage: quorate snapshot save"),
        (
            "version",
            concat!("quorate ", env!("CARGO_PKG_VERSION"), " (commit "),
        ),
        ("completions bash", "--quota-backend-bytes"),
        ("completions ZSH", "#compdef quorate"),
        ("completions fish", "complete -c quorate"),
        ("man", ".TH quorate 1"),
    ];
    for (line, want) in cases {
        let output = with_variables(line, &[]);
        assert!(
            output.code == Some(0) && output.out.contains(want),
            "{line}: {output:?}"
        );
    }
    let version: Value = serde_json::from_str(&with_variables("version -o json", &[]).out).unwrap();
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
    let directory = tempfile::tempdir().unwrap();
    run_quorate(&["man", "--dir", directory.path().to_str().unwrap()]);
    let page = fs::read_to_string(directory.path().join("quorate-snapshot-save.1")).unwrap();
    assert!(page.contains("QUORATE_SEEDS"), "{page}");
}
