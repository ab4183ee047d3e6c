//! Tests `quorate run` with virtual IP addresses. That command is a supervisor like keepalived: it competes
//! for an elected role, and adds the addresses to its host while it is active. If it hangs, its watchdog
//! process removes them. Hosts 0 and 1 compete, and the test is a client on their network.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::Test;
use crate::support::{TestCluster, WAIT, lan_config, with_cluster};

pub(crate) const TESTS: &[Test] = &[
    ("virtual_ips_move_and_are_announced", move_and_announce),
    (
        "virtual_ips_are_dropped_before_a_successor_adds_them",
        drop_before_takeover,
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

/// A `quorate run` process. Dropping this kills the process.
struct Supervisor(Child);

impl Supervisor {
    fn start(cluster: &TestCluster, host: usize) -> Self {
        let [v4, v6] = VIPS;
        let flags =
            format!("--role vip --vip {v4}/24 --vip {v6}/64 --interface eth0 --probe [::]:{PROBE_PORT}");
        Self::spawn(cluster, host, &flags, &[])
    }

    fn spawn(cluster: &TestCluster, host: usize, flags: &str, extra_args: &[&str]) -> Self {
        let arguments = format!(
            "run --name host{host} --seeds {} {flags}",
            cluster.seeds().join(",")
        );
        Self(
            on_host(cluster, host)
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

impl Drop for Supervisor {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a command that runs its arguments in the network namespace of a host.
fn on_host(cluster: &TestCluster, host: usize) -> Command {
    let pid = cluster.processes()[host].pid().unwrap();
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

fn ip(cluster: &TestCluster, host: usize, arguments: &str) -> String {
    output(on_host(cluster, host).arg("ip").args(arguments.split(' ')))
}

fn client_ip(arguments: &str) -> String {
    output(Command::new("ip").args(arguments.split(' ')))
}

fn vip_count(cluster: &TestCluster, host: usize) -> usize {
    let addresses = ip(cluster, host, "address show dev eth0");
    VIPS.iter()
        .filter(|vip| addresses.contains(&format!(" {vip}/")))
        .count()
}

/// Waits until `to` has the addresses, and checks that `from` never has one at the same time.
fn wait_for_move(cluster: &TestCluster, from: usize, to: usize) {
    WAIT.block_until("the addresses have moved", || {
        let count = vip_count(cluster, to);
        assert!(
            count == 0 || vip_count(cluster, from) == 0,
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
        WAIT.block_until("the holder responds", || is_active(vip).unwrap_or(false));
    }
}

/// Gives the client and both hosts an IPv6 address, and starts the holder on host 0 and a standby on host 1.
fn start_pair(cluster: &TestCluster) -> [Supervisor; 2] {
    client_ip("address add fd77::ff/64 dev br0 nodad");
    for host in 0..2 {
        ip(
            cluster,
            host,
            &format!("address add fd77::a{host}/64 dev eth0 nodad"),
        );
    }
    let holder = Supervisor::start(cluster, 0);
    wait_for_move(cluster, 1, 0);
    wait_until_served();
    [holder, Supervisor::start(cluster, 1)]
}

fn move_and_announce() {
    with_cluster(lan_config(), async |cluster| {
        let [holder, _standby] = start_pair(cluster);
        let route = ip(cluster, 0, "-6 route get fd77::1ff");
        assert!(
            route.contains("src fd77::a0"),
            "the VIP must not be a source: {route}"
        );
        holder.signal(Signal::TERM);
        wait_for_move(cluster, 0, 1);
        // The client sends nothing, so only an announcement can update its neighbour (ARP) cache.
        let link = ip(cluster, 1, "-brief link show eth0");
        let mac = link.split_whitespace().nth(2).unwrap();
        for vip in VIPS {
            WAIT.block_until("the client has the new MAC", || {
                client_ip(&format!("neighbour show {vip}")).contains(mac)
            });
        }
        wait_until_served();
        for host in 0..2 {
            let routes = ip(cluster, host, "-6 route show fd77::/64");
            assert!(routes.contains("eth0") && !routes.contains("expires"), "{routes}");
        }
    });
}

fn drop_before_takeover() {
    with_cluster(lan_config(), async |cluster| {
        let [first, second] = start_pair(cluster);
        cluster.network().isolate(0).unwrap();
        wait_for_move(cluster, 0, 1);
        cluster.network().heal().unwrap();

        second.signal(Signal::STOP);
        wait_for_move(cluster, 1, 0);
        second.signal(Signal::CONT);

        first.signal(Signal::KILL);
        wait_for_move(cluster, 0, 1);

        let _restarted = Supervisor::start(cluster, 0);
        kill_process(watchdog_of(&second), Signal::STOP).unwrap();
        wait_for_move(cluster, 1, 0);
        wait_until_served();
    });
}

fn watchdog_of(supervisor: &Supervisor) -> Pid {
    let pid = supervisor.0.id();
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    Pid::from_raw(children.trim().parse().unwrap()).unwrap()
}

fn expire() {
    with_cluster(lan_config(), async |cluster| {
        let [holder, _] = start_pair(cluster);
        // The addresses have a limited lifetime, which the holder extends while it runs.
        let deadline = Instant::now() + Duration::from_secs(6);
        while Instant::now() < deadline {
            assert_eq!(vip_count(cluster, 0), VIPS.len());
            sleep(Duration::from_millis(100));
        }
        holder.signal(Signal::STOP);
        kill_process(watchdog_of(&holder), Signal::KILL).unwrap();
        drop(holder);
        WAIT.block_until("the addresses expire", || vip_count(cluster, 0) == 0);
    });
}

fn start_up() {
    with_cluster(lan_config(), async |cluster| {
        let [_holder, standby] = start_pair(cluster);
        drop(standby);
        let cases = [
            (1, "+net_raw", "10.77.0.2", 2, "seems to be this host's own"),
            (1, "-net_raw", VIPS[0], 2, "CAP_NET_RAW"),
            (1, "-net_admin", VIPS[0], 2, "needs the capability CAP_NET_ADMIN"),
            (0, "+net_raw", VIPS[0], 1, "another `quorate run`"),
        ];
        for (host, capability, vip, code, expected) in cases {
            let mut command = on_host(cluster, host);
            command.args(["setpriv", &format!("--bounding-set={capability}"), QUORATE]);
            command.args(["run", "--role", "other", "--vip", vip, "--interface", "eth0"]);
            let output = command.args(["--seeds", &cluster.seed(host)]).output().unwrap();
            assert_eq!(output.status.code(), Some(code), "{output:?}");
            assert!(
                String::from_utf8_lossy(&output.stderr).contains(expected),
                "{output:?}"
            );
        }
        assert!(ip(cluster, 1, "address show dev eth0").contains("10.77.0.2/24"));
        assert_eq!(vip_count(cluster, 0), VIPS.len());

        // Add the addresses as keepalived would leave them behind, with other prefix lengths.
        ip(cluster, 1, &format!("address add {}/32 dev eth0", VIPS[0]));
        ip(cluster, 1, &format!("address add {}/128 dev eth0 nodad", VIPS[1]));
        let mut command = on_host(cluster, 1);
        command.args([QUORATE, "run", "--role", "other", "--interface", "eth0"]);
        command.args(["--vip", VIPS[0], "--vip", VIPS[1], "--seeds", &cluster.seed(1)]);
        let error = String::from_utf8(command.output().unwrap().stderr).unwrap();
        assert_eq!(vip_count(cluster, 1), VIPS.len(), "{error}");
        output(on_host(cluster, 1).args(["sh", "-ec", error.split('`').nth(1).unwrap()]));
        let _standby = Supervisor::start(cluster, 1);
        WAIT.block_until("the standby removes the addresses", || vip_count(cluster, 1) == 0);
    });
}

/// Adds `eth1`, which has a carrier while `wire` is up, and does not lead to the replicas.
fn add_second_interface(cluster: &TestCluster, host: usize) {
    ip(cluster, host, "link add eth1 up type veth peer name wire");
    ip(cluster, host, "link set wire up");
}

fn eth1_has(cluster: &TestCluster, host: usize, address: &str) -> bool {
    ip(cluster, host, "address show dev eth1").contains(&format!(" {address}/"))
}

fn move_on_carrier_loss() {
    with_cluster(lan_config(), async |cluster| {
        let flags = "--role vip --vip 192.0.2.10/24 --interface eth1 --preempt --preempt-delay 0s";
        let _supervisors = [(0, "110"), (1, "100")].map(|(host, priority)| {
            add_second_interface(cluster, host);
            Supervisor::spawn(cluster, host, flags, &["--priority", priority])
        });
        let holders = || [0, 1].map(|host| eth1_has(cluster, host, "192.0.2.10"));
        WAIT.block_until("host 0 has the address", || holders() == [true, false]);
        ip(cluster, 0, "link set wire down");
        WAIT.block_until("host 1 has the address", || holders() == [false, true]);
        // Host 0 has the higher priority but no carrier. If it were eligible, it would preempt within 3 s.
        let deadline = Instant::now() + Duration::from_secs(3);
        while Instant::now() < deadline {
            assert!(!eth1_has(cluster, 0, "192.0.2.10"));
        }
        ip(cluster, 0, "link set wire up");
        WAIT.block_until("the address is back", || holders() == [true, false]);
        ip(cluster, 1, "address add 192.0.2.2/24 dev eth1");
        ip(cluster, 1, "address add 192.0.2.10/24 dev eth1");
        WAIT.block_until("the standby removes the address", || holders() == [true, false]);
    });
}

fn removal_keeps_other_addresses() {
    with_cluster(lan_config(), async |cluster| {
        add_second_interface(cluster, 0);
        output(on_host(cluster, 0).args([
            "sh",
            "-c",
            "echo 0 | tee /proc/sys/net/ipv4/conf/*/promote_secondaries",
        ]));
        let first = Supervisor::spawn(
            cluster,
            0,
            "--role a --vip 192.0.2.10/24 --vip fd78::1/64 --interface eth1",
            &[],
        );
        WAIT.block_until("role a is held", || eth1_has(cluster, 0, "fd78::1"));
        let _second = Supervisor::spawn(cluster, 0, "--role b --vip fd78::2/64 --interface eth1", &[]);
        WAIT.block_until("role b is held", || eth1_has(cluster, 0, "fd78::2"));
        assert!(!ip(cluster, 0, "address show dev eth1").contains("noprefixroute"));

        // The host's own address is added after the virtual IP, so Linux treats it as a secondary address.
        ip(cluster, 0, "address add 192.0.2.1/24 dev eth1");
        first.signal(Signal::TERM);
        WAIT.block_until("role a is released", || {
            !eth1_has(cluster, 0, "192.0.2.10") && !eth1_has(cluster, 0, "fd78::1")
        });
        assert!(eth1_has(cluster, 0, "192.0.2.1"));
        assert!(ip(cluster, 0, "-6 route show fd78::/64").contains("eth1"));
    });
}

fn restore() {
    with_cluster(lan_config(), async |cluster| {
        add_second_interface(cluster, 0);
        let hook = [
            "--on-active",
            "ip route replace 203.0.113.0/24 dev eth1 src $QUORATE_VIP",
        ];
        let flags = "--role vip --vip 192.0.2.10/24 --interface eth1";
        let _holder = Supervisor::spawn(cluster, 0, flags, &hook);
        let has_route = || ip(cluster, 0, "route show").contains("203.0.113.0/24");
        WAIT.block_until("the hook has added the route", has_route);
        ip(cluster, 0, "address del 192.0.2.10/24 dev eth1");
        WAIT.block_until("the route is back", has_route);
    });
}
