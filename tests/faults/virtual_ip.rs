//! Tests `quorate run` with virtual IP addresses. Like keepalived, that command (the supervisor) competes for
//! a role (a leased lock), and adds the addresses to its host while it holds the role. Its watchdog child
//! process removes them if it hangs. Hosts 0 and 1 compete, and the test is a client on their network.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::Test;
use crate::support::{LONG, TestGroup, on_group, plan};

pub(crate) const TESTS: &[Test] = &[
    ("virtual_ips_move_and_are_announced", move_and_announce),
    (
        "virtual_ips_are_dropped_before_a_successor_adds_them",
        drop_in_time,
    ),
    ("virtual_ips_expire_without_a_supervisor_and_a_watchdog", expire),
    ("virtual_ips_are_checked_and_cleaned_up_at_the_start", start_up),
    ("virtual_ips_move_on_carrier_loss", move_on_carrier_loss),
    (
        "removing_a_virtual_ip_keeps_other_addresses_and_routes",
        removal_keeps_other_addresses,
    ),
    ("deleted_virtual_ip_is_restored_and_its_hook_reruns", restore),
];

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate-under-test");
const VIPS: [&str; 2] = ["10.77.0.100", "fd77::100"];
const PROBE_PORT: u16 = 8080;

/// A `quorate run` process (the supervisor). Dropping this kills the process.
struct Candidate(Child);

impl Candidate {
    fn start(group: &TestGroup, host: usize) -> Self {
        let [v4, v6] = VIPS;
        let flags =
            format!("--role vip --vip {v4}/24 --vip {v6}/64 --interface eth0 --probe [::]:{PROBE_PORT}");
        Self::with(group, host, &flags, &[])
    }

    fn with(group: &TestGroup, host: usize, flags: &str, extra_args: &[&str]) -> Self {
        let arguments = format!(
            "run --name host{host} --seeds {} {flags}",
            group.seeds().join(",")
        );
        Self(
            on_host(group, host)
                .arg(QUORATE)
                .args(arguments.split(' '))
                .args(extra_args)
                .spawn()
                .unwrap(),
        )
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a command that runs its arguments in the network namespace of a host.
fn on_host(group: &TestGroup, host: usize) -> Command {
    let pid = group.processes()[host].pid().unwrap();
    let mut command = Command::new("nsenter");
    command
        .args(["--net", "--target", &pid.to_string(), "--"])
        .stdin(Stdio::null());
    command
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn ip(group: &TestGroup, host: usize, arguments: &str) -> String {
    output(on_host(group, host).arg("ip").args(arguments.split(' ')))
}

fn client_ip(arguments: &str) -> String {
    output(Command::new("ip").args(arguments.split(' ')))
}

fn vip_count(group: &TestGroup, host: usize) -> usize {
    let addresses = ip(group, host, "address show dev eth0");
    VIPS.iter()
        .filter(|vip| addresses.contains(&format!(" {vip}/")))
        .count()
}

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < LONG, "timed out waiting until {what}");
        sleep(Duration::from_millis(10));
    }
}

/// Waits until `to` has the addresses, and checks that `from` never has one at the same time.
fn wait_for_move(group: &TestGroup, from: usize, to: usize) {
    wait_until("the addresses have moved", || {
        let count = vip_count(group, to);
        assert!(
            count == 0 || vip_count(group, from) == 0,
            "both hosts have an address"
        );
        count == VIPS.len()
    });
}

fn wait_until_served() {
    let is_active = |vip: &str| -> std::io::Result<bool> {
        let mut socket = TcpStream::connect((vip, PROBE_PORT))?;
        socket.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut response = String::new();
        socket.read_to_string(&mut response)?;
        Ok(response.contains("200 OK"))
    };
    for vip in VIPS {
        wait_until("the holder responds", || is_active(vip).unwrap_or(false));
    }
}

/// Gives the client and both hosts an IPv6 address, and starts the holder on host 0 and a standby on host 1.
fn start_pair(group: &TestGroup) -> [Candidate; 2] {
    client_ip("address add fd77::ff/64 dev br0 nodad");
    for host in 0..2 {
        ip(
            group,
            host,
            &format!("address add fd77::a{host}/64 dev eth0 nodad"),
        );
    }
    let holder = Candidate::start(group, 0);
    wait_for_move(group, 1, 0);
    wait_until_served();
    [holder, Candidate::start(group, 1)]
}

fn move_and_announce() {
    on_group(plan(), async |group| {
        let [holder, _standby] = start_pair(group);
        let route = ip(group, 0, "-6 route get fd77::1ff");
        assert!(
            route.contains("src fd77::a0"),
            "the VIP must not be a source: {route}"
        );
        holder.signal(Signal::TERM);
        wait_for_move(group, 0, 1);
        // The client sends nothing, so only an announcement can update its neighbour (ARP) cache.
        let link = ip(group, 1, "-brief link show eth0");
        let mac = link.split_whitespace().nth(2).unwrap();
        for vip in VIPS {
            wait_until("the client has the new MAC", || {
                client_ip(&format!("neighbour show {vip}")).contains(mac)
            });
        }
        wait_until_served();
        for host in 0..2 {
            let routes = ip(group, host, "-6 route show fd77::/64");
            assert!(routes.contains("eth0") && !routes.contains("expires"), "{routes}");
        }
    });
}

fn drop_in_time() {
    on_group(plan(), async |group| {
        let [first, second] = start_pair(group);
        group.network().isolate(0).unwrap();
        wait_for_move(group, 0, 1);
        group.network().heal().unwrap();

        second.signal(Signal::STOP);
        wait_for_move(group, 1, 0);
        second.signal(Signal::CONT);

        first.signal(Signal::KILL);
        wait_for_move(group, 0, 1);

        let _restarted = Candidate::start(group, 0);
        kill_process(watchdog_of(&second), Signal::STOP).unwrap();
        wait_for_move(group, 1, 0);
        wait_until_served();
    });
}

fn watchdog_of(candidate: &Candidate) -> Pid {
    let pid = candidate.0.id();
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    Pid::from_raw(children.trim().parse().unwrap()).unwrap()
}

fn expire() {
    on_group(plan(), async |group| {
        let [holder, _] = start_pair(group);
        // The addresses have a limited lifetime, which the holder extends while it runs.
        let until = Instant::now() + Duration::from_secs(6);
        while Instant::now() < until {
            assert_eq!(vip_count(group, 0), VIPS.len());
            sleep(Duration::from_millis(100));
        }
        holder.signal(Signal::STOP);
        kill_process(watchdog_of(&holder), Signal::KILL).unwrap();
        drop(holder);
        wait_until("the addresses expire", || vip_count(group, 0) == 0);
    });
}

fn start_up() {
    on_group(plan(), async |group| {
        let [_holder, standby] = start_pair(group);
        drop(standby);
        let cases = [
            (1, "+net_raw", "10.77.0.2", 2, "seems to be this host's own"),
            (1, "-net_raw", VIPS[0], 2, "CAP_NET_RAW"),
            (1, "-net_admin", VIPS[0], 2, "needs the capability CAP_NET_ADMIN"),
            (0, "+net_raw", VIPS[0], 1, "another `quorate run`"),
        ];
        for (host, capability, vip, code, expected) in cases {
            let mut command = on_host(group, host);
            command.args(["setpriv", &format!("--bounding-set={capability}"), QUORATE]);
            command.args(["run", "--role", "other", "--vip", vip, "--interface", "eth0"]);
            let output = command.args(["--seeds", &group.seed(host)]).output().unwrap();
            assert_eq!(output.status.code(), Some(code), "{output:?}");
            assert!(
                String::from_utf8_lossy(&output.stderr).contains(expected),
                "{output:?}"
            );
        }
        assert!(ip(group, 1, "address show dev eth0").contains("10.77.0.2/24"));
        assert_eq!(vip_count(group, 0), VIPS.len());

        // Add the addresses as keepalived would leave them behind, with other prefix lengths.
        ip(group, 1, &format!("address add {}/32 dev eth0", VIPS[0]));
        ip(group, 1, &format!("address add {}/128 dev eth0 nodad", VIPS[1]));
        let _standby = Candidate::start(group, 1);
        wait_until("the standby removes the addresses", || vip_count(group, 1) == 0);
    });
}

/// Adds `eth1`, which has a carrier while `wire` is up, and does not lead to the replicas.
fn add_second_interface(group: &TestGroup, host: usize) {
    ip(group, host, "link add eth1 up type veth peer name wire");
    ip(group, host, "link set wire up");
}

fn eth1_has(group: &TestGroup, host: usize, address: &str) -> bool {
    ip(group, host, "address show dev eth1").contains(&format!(" {address}/"))
}

fn move_on_carrier_loss() {
    on_group(plan(), async |group| {
        let flags = "--role vip --vip 192.0.2.10/24 --interface eth1 --preempt --preempt-delay 0s";
        let _candidates = [(0, "110"), (1, "100")].map(|(host, priority)| {
            add_second_interface(group, host);
            Candidate::with(group, host, flags, &["--priority", priority])
        });
        let holders = || [0, 1].map(|host| eth1_has(group, host, "192.0.2.10"));
        wait_until("host 0 has the address", || holders() == [true, false]);
        ip(group, 0, "link set wire down");
        wait_until("host 1 has the address", || holders() == [false, true]);
        // Host 0 has the higher priority but no carrier. If it were eligible, it would preempt within 3 s.
        let until = Instant::now() + Duration::from_secs(3);
        while Instant::now() < until {
            assert!(!eth1_has(group, 0, "192.0.2.10"));
        }
        ip(group, 0, "link set wire up");
        wait_until("the address is back", || holders() == [true, false]);
        ip(group, 1, "address add 192.0.2.2/24 dev eth1");
        ip(group, 1, "address add 192.0.2.10/24 dev eth1");
        wait_until("the standby removes the address", || holders() == [true, false]);
    });
}

fn removal_keeps_other_addresses() {
    on_group(plan(), async |group| {
        add_second_interface(group, 0);
        output(on_host(group, 0).args([
            "sh",
            "-c",
            "echo 0 | tee /proc/sys/net/ipv4/conf/*/promote_secondaries",
        ]));
        let first = Candidate::with(
            group,
            0,
            "--role a --vip 192.0.2.10/24 --vip fd78::1/64 --interface eth1",
            &[],
        );
        wait_until("role a is held", || eth1_has(group, 0, "fd78::1"));
        let _second = Candidate::with(group, 0, "--role b --vip fd78::2/64 --interface eth1", &[]);
        wait_until("role b is held", || eth1_has(group, 0, "fd78::2"));
        assert!(!ip(group, 0, "address show dev eth1").contains("noprefixroute"));

        // The host's own address is added after the virtual IP, so Linux treats it as a secondary address.
        ip(group, 0, "address add 192.0.2.1/24 dev eth1");
        first.signal(Signal::TERM);
        wait_until("role a is released", || {
            !eth1_has(group, 0, "192.0.2.10") && !eth1_has(group, 0, "fd78::1")
        });
        assert!(eth1_has(group, 0, "192.0.2.1"));
        assert!(ip(group, 0, "-6 route show fd78::/64").contains("eth1"));
    });
}

fn restore() {
    on_group(plan(), async |group| {
        add_second_interface(group, 0);
        let hook = [
            "--on-active",
            "ip route replace 203.0.113.0/24 dev eth1 src $QUORATE_VIP",
        ];
        let _holder = Candidate::with(group, 0, "--role vip --vip 192.0.2.10/24 --interface eth1", &hook);
        let has_route = || ip(group, 0, "route show").contains("203.0.113.0/24");
        wait_until("the hook has added the route", has_route);
        ip(group, 0, "address del 192.0.2.10/24 dev eth1");
        wait_until("the route is back", has_route);
    });
}
