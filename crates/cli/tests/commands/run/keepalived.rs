//! Tests of `quorate run --from-keepalived`, which translates a keepalived configuration to TOML.

use std::fs;

use crate::test_cluster::{CommandOutput, quorate, run};

fn translate(text: &str) -> CommandOutput {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("k.conf"), text).unwrap();
    let mut command = quorate(&["run", "--from-keepalived", "k.conf"]);
    command.current_dir(directory.path());
    run(command)
}

fn reported_lines(output: &CommandOutput) -> Vec<usize> {
    let numbers = output.err.lines().filter_map(|line| line.split(':').nth(2));
    numbers.map(|number| number.parse().unwrap()).collect()
}

/// Asserts that the translation reports the lines that end with `#?`, and no others.
fn assert_reports_marked_lines(text: &str) -> CommandOutput {
    let marked = text.lines().zip(1..).filter(|(line, _)| line.ends_with("#?"));
    let output = translate(text);
    let mut reported = reported_lines(&output);
    reported.dedup();
    assert_eq!(
        reported,
        Vec::from_iter(marked.map(|(_, number)| number)),
        "{output:?}"
    );
    output
}

#[test]
fn a_configuration_is_translated_and_each_untranslated_line_is_reported() {
    let output = translate(
        r#"! A comment
        vrrp_instance WEB
        {
            state MASTER
            notify /etc/notify
            priority 150 # Preferred
            advert_int 0.5
            interface eth0
            authentication {
                auth_pass secret
            }
            virtual_ipaddress { 192.0.2.11/24 dev eth0 label eth0:1
                192.0.2.10/24
                198.51.100.1 dev eth1
            }
            track_script { proxy }
        }
        vrrp_script proxy {
            script "test \"$(cat /run/state)\" != '#down'"
            interval 2
            weight 10
            rise 3
            fall many
        }
        virtual_server 192.0.2.10 80 { }"#,
    );
    let expected = r#"
[roles."vip-192.0.2.10"] # WEB
priority = 160
preempt = true
preempt_delay = "0s"
interface = "eth0"
vip = ["192.0.2.11/24", "192.0.2.10/24"]
on_active = "( /etc/notify INSTANCE WEB MASTER 150 ) || true"
on_standby = "( /etc/notify INSTANCE WEB BACKUP 150 ) || true"
on_change = "case $1 in fault) ( /etc/notify INSTANCE WEB FAULT 150 ) || true;; stopped) ( /etc/notify INSTANCE WEB STOP 150 ) || true;; esac"

[[roles."vip-192.0.2.10".host_check]]
command = "test \"$(cat /run/state)\" != '#down'"
interval = "2s"
timeout = "2s"
failures = 1
successes = 3
weight = 10
"#;
    assert!(output.out.ends_with(expected), "{}", output.out);
    assert_eq!(
        reported_lines(&output),
        [4, 5, 5, 7, 9, 12, 14, 23, 25],
        "{}",
        output.err
    );
    assert!(!format!("{output:?}").contains("secret"));
}

#[test]
fn the_ttl_follows_the_advertisements_unless_a_stop_hook_needs_more() {
    for (lines, want) in [
        ("advert_int 0.5\nnotify_master x", Some("\"1500ms\"")),
        ("advert_int 0.5\nnotify_backup x", None),
        ("advert_int 5\nnotify_backup x", Some("\"15s\"")),
    ] {
        let output = translate(&format!("vrrp_instance A {{\n{lines}\n}}"));
        let ttl = output.out.lines().find_map(|line| line.strip_prefix("ttl = "));
        assert_eq!((output.code, ttl), (Some(0), want), "{output:?}");
    }
}

#[test]
fn pairs_without_an_address_that_share_a_router_id_get_different_roles() {
    let host = |source: &str, peer: &str| {
        translate(&format!(
            "vrrp_instance A {{\nvirtual_router_id 51\n{source}\nunicast_peer {{\n{peer}\n}}\nnotify_master x\n}}"
        ))
    };
    for (source, peer, want) in [
        ("192.0.2.9", "192.0.2.10", "vrrp-51-192.0.2.9"),
        ("192.0.2.10", "192.0.2.9 min_ttl 255", "vrrp-51-192.0.2.9"),
        ("2001:DB8::2", "2001:db8:0::1", "vrrp-51-2001:db8::1"),
    ] {
        let output = host(&format!("unicast_src_ip {source}"), peer);
        assert!(output.out.contains(&format!("[roles.\"{want}\"]")), "{output:?}");
    }
    // Each host would name the role after the other, and both would become active.
    let output = host("", "192.0.2.9");
    assert_eq!((output.code, output.out.as_str()), (Some(1), ""), "{output:?}");
    assert!(output.err.contains("add unicast_src_ip"), "{output:?}");
}

#[test]
fn a_sync_group_becomes_one_role_if_it_has_one_interface() {
    let instance = |name: &str, interface: &str, host: u8| {
        format!(
            "vrrp_instance {name} {{\ninterface {interface}\nvirtual_ipaddress {{ 192.0.2.{host} }}\n}}\n"
        )
    };
    for (interface, roles) in [("eth0", 1), ("eth1", 2)] {
        let group = "vrrp_sync_group G { group { A\nB } }";
        let output = translate(&(instance("A", "eth0", 1) + &instance("B", interface, 2) + group));
        assert_eq!(output.out.matches("[roles.").count(), roles, "{output:?}");
        assert_eq!(output.err.contains("move separately"), roles == 2, "{output:?}");
    }
}

#[test]
fn a_sync_group_that_is_left_out_names_each_of_its_hooks_and_checks() {
    assert_reports_marked_lines(
        "vrrp_sync_group both { #?
            group { inside outside }
            notify_master up #?
            notify_fault broken #?
            track_script { #?
                uplink
            }
        }
        vrrp_script uplink { #?
            script works
        }
        vrrp_instance inside {
            interface eth0
            virtual_ipaddress { 192.0.2.1 }
        }
        vrrp_instance outside {
            interface eth1
            virtual_ipaddress { 198.51.100.1 }
        }",
    );
}

#[test]
fn a_sync_group_names_the_settings_that_its_members_lose() {
    let output = assert_reports_marked_lines(
        "vrrp_instance A {
            interface eth0
            priority 150
            advert_int 2
            virtual_ipaddress { 192.0.2.1 }
        }
        vrrp_instance same {
            interface eth0
            priority 150
            advert_int 2
            virtual_ipaddress { 192.0.2.2 }
        }
        vrrp_instance default-priority { #?
            interface eth0
            nopreempt #?
            preempt_delay 5 #?
            advert_int 3 #?
            virtual_ipaddress { 192.0.2.3 }
        }
        vrrp_sync_group G {
            group {
                A same
                default-priority
                missing #?
            }
            track_interface { eth1 weight 5 }
            sync_group_tracking_weight
            notify_fault broken
        }
        vrrp_sync_group again { #?
            group { A }
        }",
    );
    assert_eq!(output.out.matches("\n[roles.").count(), 1, "{output:?}");
}

#[test]
fn a_statement_that_is_replaced_changed_or_unused_is_named() {
    let output = assert_reports_marked_lines(
        r#"$PASSWORD=secret #?
        vrrp_script check { #?
            script replaced
        }
        vrrp_script check {
            script "${_PWD}/check" #?
            interval 1 #?
            interval 2
            weight 5 #?
        }
        vrrp_script empty { } #?
        vrrp_instance A {
            interface eth0 #?
            virtual_router_id 51 #?
            unicast_peer { 192.0.2.2 } #?
            priority 1 #?
            priority 2 {
                stray #?
            }
            advert_int 60 #?
            nopreempt
            preempt_delay 5 #?
            track_script { check weight 7 }
            virtual_ipaddress {
                198.51.100.1 dev eth1
                192.0.2.10 #?
            }
        }
        vrrp_instance B {
            state MASTER #?
            preempt_delay 5 #?
            interface eth0
            virtual_ipaddress { 192.0.2.11 }
        }"#,
    );
    // The second address belongs on eth0, so it must not follow the first one to eth1.
    assert!(output.out.contains("vip = [\"198.51.100.1"), "{output:?}");
    assert!(!output.out.contains("\"192.0.2.10"), "{output:?}");
    assert!(!format!("{output:?}").contains("secret"));
}

#[test]
fn a_file_without_a_usable_instance_is_an_error() {
    let nested = "{\n".repeat(100_000);
    for text in [
        "",
        "}}",
        &nested,
        "vrrp_instance {\nvirtual_ipaddress { {{ vip }} }\n\"open",
    ] {
        let output = translate(text);
        assert_eq!((output.code, output.out.as_str()), (Some(1), ""), "{output:?}");
        assert!(output.err.contains("no vrrp_instance"), "{output:?}");
    }
}

#[test]
fn a_file_past_a_limit_is_rejected() {
    for (text, expected) in [
        ("#\n".repeat(600_000), "more than 1048576 bytes"),
        ("x".repeat(4097), "line 1 has more than 4096 bytes"),
        ("vrrp_instance A { }\n".repeat(257), "more than 256 instances"),
    ] {
        let output = translate(&text);
        output.assert_failed(2, &[expected]);
        assert!(output.err.contains(expected), "{output:?}");
    }
}
