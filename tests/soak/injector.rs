//! Injects every [`FaultKind`] into a cluster whose replicas each have a network namespace, disk and clock.
//!
//! [`FaultInjector::heal`] ends all faults and restarts every stopped replica. It reports a replica that
//! exited without cause. The module `schedule` decides which faults happen when.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_testkit::netns::Location::{Host, Test};
use quorate_testkit::netns::{Location, NetnsCluster, NetnsConfig, Network, Ports, Rule};
use quorate_testkit::{KitError, ProcessState};
use tempfile::TempDir;

use crate::LONG_TIMEOUT;
use crate::device::LoopDevice;
use crate::schedule::{FaultKind, ScheduledFault, Target};

const DISK_SIZE_MIB: u64 = 192;
/// The minimum bandwidth of a slow link, which is less than a replica needs.
const SLOW_KBIT_PER_S: u32 = 200;
const CLOCK_JUMP_S_MAX: u32 = 600;

/// These have to outlive the replicas' processes.
pub(crate) struct DisksAndClocks {
    disks: Vec<LoopDevice>,
    /// The files that hold the offsets of the replicas' wall clocks. Empty if libfaketime is missing.
    clocks: Vec<PathBuf>,
    _directory: TempDir,
}

pub(crate) struct FaultInjector<'a> {
    cluster: &'a NetnsCluster,
    devices: &'a mut DisksAndClocks,
    hosts_with_disk_fault: BTreeSet<usize>,
}

/// Returns why bandwidth cannot be limited on this machine, or `None` if it can.
pub(crate) fn bandwidth_limit_unavailable() -> Option<String> {
    let network = Network::new(1);
    let limited = network.and_then(|network| network.limit_bandwidth(0, SLOW_KBIT_PER_S));
    limited.err().map(|error| error.to_string())
}

pub(crate) fn find_libfaketime() -> Option<PathBuf> {
    let directories = fs::read_dir("/usr/lib").ok()?.flatten();
    let mut candidates = directories.map(|entry| entry.path().join("faketime/libfaketimeMT.so.1"));
    candidates.find(|path| path.exists())
}

impl DisksAndClocks {
    /// Creates the disks and clocks, and the configuration of a cluster that uses them.
    pub(crate) fn new(program: &Path, replicas: usize) -> Result<(Self, NetnsConfig), KitError> {
        let mut config = NetnsConfig::new(program)
            .replicas(replicas)
            .argument("--profile=lan");
        // Make the replicas take, send and install snapshots constantly.
        config = config
            .argument("--snapshot-every=1000")
            .argument("--snapshot-keep=200");
        let directory = tempfile::tempdir().map_err(|error| setup_error(error.to_string()))?;
        let (mut disks, mut clocks) = (Vec::new(), Vec::new());
        for host in 0..replicas {
            let disk = LoopDevice::new(DISK_SIZE_MIB).map_err(setup_error)?;
            config = config.data_dir(host, data_dir(&disk));
            disks.push(disk);
            if let Some(library) = find_libfaketime() {
                let file = directory.path().join(format!("clock-{host}"));
                set_clock(&file, "+0")?;
                config = config.wrapper_command(host, faketime_command(&library, &file));
                clocks.push(file);
            }
        }
        let devices = Self {
            disks,
            clocks,
            _directory: directory,
        };
        Ok((devices, config))
    }
}

impl<'a> FaultInjector<'a> {
    pub(crate) fn new(cluster: &'a NetnsCluster, devices: &'a mut DisksAndClocks) -> Self {
        Self {
            cluster,
            devices,
            hosts_with_disk_fault: BTreeSet::new(),
        }
    }

    pub(crate) fn cluster(&self) -> &NetnsCluster {
        self.cluster
    }

    fn all_hosts(&self) -> Vec<usize> {
        self.cluster.hosts_except(&[])
    }

    /// Resolves a fault's target to a host. If there is no leader, any host will do.
    async fn host_of(&self, target: Target) -> usize {
        let mut newest = (0, 0);
        for host in self.all_hosts() {
            if let Some(topology) = self
                .cluster
                .try_status(host)
                .await
                .and_then(|status| status.topology)
                && topology
                    .leader
                    .as_ref()
                    .is_some_and(|leader| leader.node_id == topology.node_id)
            {
                newest = newest.max((topology.term, host));
            }
        }
        let leader = newest.1;
        match target {
            Target::Leader => leader,
            Target::Follower(number) => {
                let others = self.cluster.hosts_except(&[leader]);
                others[number % others.len()]
            }
        }
    }

    /// Injects a fault and returns the affected host. A restart or a replacement completes within this call.
    pub(crate) async fn inject(&mut self, fault: &ScheduledFault) -> Result<usize, KitError> {
        let host = self.host_of(fault.target).await;
        let network = self.cluster.network();
        let process = &self.cluster.processes()[host];
        match fault.kind {
            FaultKind::Kill => self.kill(host)?,
            // A simultaneous fault may have killed the process already.
            FaultKind::Pause if process.state() != ProcessState::Running => {}
            FaultKind::Pause => process.pause()?,
            FaultKind::Partition => network.isolate(host)?,
            FaultKind::OneWayPartition => {
                for other in self.cluster.hosts_except(&[host]) {
                    match fault.parameter % 2 {
                        0 => network.cut_one_way(Host(host), Host(other))?,
                        _ => network.cut_one_way(Host(other), Host(host))?,
                    }
                }
            }
            FaultKind::ConnectionReset => {
                self.apply_rule(host, |from, to| Rule::refuse(from, to, Ports::All))?
            }
            FaultKind::PacketLoss => {
                let percent = u8::try_from(5 + fault.parameter % 31).unwrap_or(5);
                self.apply_rule(host, |from, to| Rule::lose_some(from, to, percent))?;
            }
            FaultKind::SlowNetwork => network.limit_bandwidth(host, SLOW_KBIT_PER_S + fault.parameter)?,
            FaultKind::ClockJump => {
                if let Some(file) = self.devices.clocks.get(host) {
                    let sign = if fault.parameter.is_multiple_of(2) {
                        '+'
                    } else {
                        '-'
                    };
                    set_clock(file, &format!("{sign}{}", 1 + fault.parameter % CLOCK_JUMP_S_MAX))?;
                }
            }
            FaultKind::FullDisk => fill_disk(&self.devices.disks[host].path().join("filler"))?,
            FaultKind::DiskError => {
                self.fail_disk(host, LoopDevice::cut_power, "Input/output error")
                    .await?
            }
            FaultKind::ReadOnlyDisk => {
                self.fail_disk(host, LoopDevice::turn_read_only, "Read-only file system")
                    .await?;
            }
            FaultKind::PowerCut => self.cut_power(&[host])?,
            FaultKind::AllLosePower => self.cut_power(&self.all_hosts())?,
            FaultKind::RollingRestart => self.rolling_restart().await?,
            FaultKind::ReplaceMember => self.replace(host).await?,
        }
        Ok(host)
    }

    /// Ends all faults. Returns an error message for each replica that exited without cause.
    pub(crate) fn heal(&mut self) -> Result<Vec<String>, KitError> {
        self.cluster.network().heal()?;
        for file in &self.devices.clocks {
            set_clock(file, "+0")?;
        }
        let mut violations = Vec::new();
        for host in self.all_hosts() {
            let process = &self.cluster.processes()[host];
            if process.state() == ProcessState::Running {
                process.resume()?;
            }
            if self.hosts_with_disk_fault.remove(&host) {
                self.kill(host)?;
                self.devices.disks[host].power_on();
            } else if let ProcessState::Exited(Some(code)) = process.state() {
                let log = process.log();
                let last = log.lines().last().unwrap_or_default();
                violations.push(format!(
                    "replica {} ended by itself with code {code}: {last}",
                    process.name()
                ));
            }
            match fs::remove_file(self.devices.disks[host].path().join("filler")) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(setup_error(format!("cannot remove the filler file: {error}")));
                }
                Ok(()) | Err(_) => {}
            }
            if process.state() != ProcessState::Running {
                process.start()?;
            }
        }
        Ok(violations)
    }

    /// Returns the panics in the replicas' logs. sled's are ignored: it panics when its last flush hits a
    /// failed disk, and the store catches that.
    pub(crate) fn panics(&self) -> Vec<String> {
        let processes = self.cluster.processes().iter();
        let panics = processes.flat_map(|process| {
            let log = process.log();
            let lines = log
                .lines()
                .filter(|line| line.contains("panicked at") && !line.contains("/sled-"));
            lines
                .map(|line| format!("replica {}: {line}", process.name()))
                .collect::<Vec<_>>()
        });
        panics.collect()
    }

    /// Applies `rule` in both directions between a host and all others, including the clients.
    fn apply_rule(&self, host: usize, rule: impl Fn(Location, Location) -> Rule) -> Result<(), KitError> {
        let others = self.cluster.hosts_except(&[host]).into_iter().map(Host);
        for other in others.chain([Test]) {
            let rules = [rule(Host(host), other), rule(other, Host(host))];
            self.cluster.network().apply(&rules)?;
        }
        Ok(())
    }

    fn kill(&self, host: usize) -> Result<(), KitError> {
        let process = &self.cluster.processes()[host];
        match process.state() {
            ProcessState::Running => process.kill(),
            ProcessState::Exited(_) | ProcessState::New => Ok(()),
        }
    }

    /// Fails the disk under a running replica, which must exit and log the reason.
    async fn fail_disk(&mut self, host: usize, lose: fn(&LoopDevice), why: &str) -> Result<(), KitError> {
        let process = &self.cluster.processes()[host];
        self.hosts_with_disk_fault.insert(host);
        // Pause the process first: the file system would report success for a flush in flight, without
        // persisting it.
        process.pause()?;
        lose(&self.devices.disks[host]);
        process.resume()?;
        let code = process.exited(LONG_TIMEOUT).await?;
        let log = process.log();
        let mut lines = log.lines().rev().take_while(|line| *line != "--- start");
        let names_the_cause = |line: &str| line.starts_with("quorate: ") && line.contains(why);
        // Exit code 4 means a fatal fault at run time, and 1 a failure during startup.
        if [Some(4), Some(1)].contains(&code) && lines.any(names_the_cause) {
            Ok(())
        } else {
            Err(KitError::Process {
                name: process.name().to_owned(),
                why: format!("its disk failed; it ended with code {code:?} and did not log {why:?}"),
            })
        }
    }

    /// Cuts the power atomically: first the processes are paused, then unsynced data is discarded, and only
    /// then are they killed.
    fn cut_power(&mut self, hosts: &[usize]) -> Result<(), KitError> {
        for host in hosts {
            if self.cluster.processes()[*host].state() == ProcessState::Running {
                self.cluster.processes()[*host].pause()?;
            }
        }
        for host in hosts {
            self.devices.disks[*host].cut_power();
        }
        for host in hosts {
            self.kill(*host)?;
            self.devices.disks[*host].power_on();
        }
        Ok(())
    }

    /// Restarts each replica gracefully, waiting for the whole cluster before the next.
    async fn rolling_restart(&self) -> Result<(), KitError> {
        for process in self.cluster.processes() {
            self.cluster.wait_until_formed(LONG_TIMEOUT).await?;
            process.terminate()?;
            let code = process.exited(LONG_TIMEOUT).await?;
            if code != Some(0) {
                return Err(KitError::Process {
                    name: process.name().to_owned(),
                    why: format!("after SIGTERM it exited with code {code:?}"),
                });
            }
            process.start()?;
        }
        self.cluster.wait_until_formed(LONG_TIMEOUT).await.map(drop)
    }

    /// Restarts a replica with an empty disk, and waits until it has rejoined in place of the old member.
    async fn replace(&self, host: usize) -> Result<(), KitError> {
        self.cluster.wait_until_formed(LONG_TIMEOUT).await?;
        self.kill(host)?;
        let data = data_dir(&self.devices.disks[host]);
        fs::remove_dir_all(&data).map_err(|error| setup_error(format!("{}: {error}", data.display())))?;
        self.cluster.processes()[host].start()?;
        self.cluster.wait_until_formed(LONG_TIMEOUT).await.map(drop)
    }
}

fn data_dir(disk: &LoopDevice) -> PathBuf {
    disk.path().join("data")
}

/// Returns a wrapper command that offsets a program's wall clock by the current contents of `file`. The
/// monotonic clock is not affected.
fn faketime_command(library: &Path, file: &Path) -> Vec<OsString> {
    let set = |name: &str, value: &Path| {
        let mut text = OsString::from(name);
        text.push("=");
        text.push(value);
        text
    };
    vec![
        "env".into(),
        set("LD_PRELOAD", library),
        set("FAKETIME_TIMESTAMP_FILE", file),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
        "FAKETIME_CACHE_DURATION=1".into(),
    ]
}

fn set_clock(file: &Path, offset: &str) -> Result<(), KitError> {
    // Replace the file atomically, because the replica may read it at any time.
    let next = file.with_extension("next");
    let written = fs::write(&next, offset).and_then(|()| fs::rename(&next, file));
    written.map_err(|error| setup_error(format!("{}: {error}", file.display())))
}

fn fill_disk(path: &Path) -> Result<(), KitError> {
    use std::io::Write;
    let mut file = fs::File::create(path).map_err(|error| setup_error(error.to_string()))?;
    let block = vec![0; 1 << 20];
    for size in [1 << 20, 4096, 1] {
        while file.write_all(&block[..size]).is_ok() {}
    }
    // The last bytes may still be buffered.
    let _ = file.sync_all();
    Ok(())
}

fn setup_error(message: String) -> KitError {
    KitError::Command {
        command: "setting up a disk or a clock".to_owned(),
        said: message,
    }
}
