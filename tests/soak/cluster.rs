//! A cluster that can suffer every fault in [`FaultKind`]. Each replica has its own network namespace, disk
//! and clock.
//!
//! [`Cluster::heal`] ends all faults and restarts every stopped replica. It reports a replica that exited
//! without cause. The module `schedule` decides which faults happen when.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_testkit::netns::Location::{Host, Test};
use quorate_testkit::netns::{Group, Location, Network, Plan, Ports, Rule};
use quorate_testkit::{KitError, ProcessState};
use tempfile::TempDir;

use crate::LONG_TIMEOUT;
use crate::device::Device;
use crate::schedule::{FaultKind, ScheduledFault, Target};

const DISK_SIZE_MIB: u64 = 192;
/// The minimum bandwidth of a slow link, which is less than a replica needs.
const SLOW_KBIT_PER_S: u32 = 200;
const CLOCK_JUMP_S_MAX: u32 = 600;

/// The replicas' disks and clocks, which have to outlive their processes.
pub(crate) struct Environment {
    disks: Vec<Device>,
    /// The files that hold the offsets of the replicas' wall clocks. Empty if libfaketime is missing.
    clocks: Vec<PathBuf>,
    _directory: TempDir,
}

/// Injects faults into a running group.
pub(crate) struct Cluster<'a> {
    group: &'a Group,
    environment: &'a mut Environment,
    /// The replicas whose disk has a fault.
    disk_faults: BTreeSet<usize>,
}

/// Returns why bandwidth cannot be limited on this machine, or `None` if it can.
pub(crate) fn bandwidth_limit_unavailable() -> Option<String> {
    let network = Network::new(1);
    let limited = network.and_then(|network| network.limit_bandwidth(0, SLOW_KBIT_PER_S));
    limited.err().map(|error| error.to_string())
}

/// Finds the library that shifts a program's clock, from Debian's `libfaketime`.
pub(crate) fn clock_library() -> Option<PathBuf> {
    let directories = fs::read_dir("/usr/lib").ok()?.flatten();
    let mut candidates = directories.map(|entry| entry.path().join("faketime/libfaketimeMT.so.1"));
    candidates.find(|path| path.exists())
}

impl Environment {
    /// Creates the disks and clocks, and the plan of a group that uses them.
    pub(crate) fn new(program: &Path, replicas: usize) -> Result<(Self, Plan), KitError> {
        let mut plan = Plan::new(program).replicas(replicas).argument("--profile=lan");
        // Make the replicas take, send and install snapshots constantly.
        plan = plan
            .argument("--snapshot-every=1000")
            .argument("--snapshot-keep=200");
        let directory = tempfile::tempdir().map_err(|error| setup_error(error.to_string()))?;
        let (mut disks, mut clocks) = (Vec::new(), Vec::new());
        for host in 0..replicas {
            let disk = Device::new(DISK_SIZE_MIB).map_err(setup_error)?;
            plan = plan.data_dir(host, data_on(&disk));
            disks.push(disk);
            if let Some(library) = clock_library() {
                let file = directory.path().join(format!("clock-{host}"));
                set_clock(&file, "+0")?;
                plan = plan.wrapper_command(host, with_clock(&library, &file));
                clocks.push(file);
            }
        }
        let environment = Self {
            disks,
            clocks,
            _directory: directory,
        };
        Ok((environment, plan))
    }
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(group: &'a Group, environment: &'a mut Environment) -> Self {
        Self {
            group,
            environment,
            disk_faults: BTreeSet::new(),
        }
    }

    pub(crate) fn group(&self) -> &Group {
        self.group
    }

    fn all(&self) -> Vec<usize> {
        self.group.others(&[])
    }

    /// Resolves a fault's target to a host. If there is no leader, any host will do.
    async fn host_of(&self, target: Target) -> usize {
        let mut newest = (0, 0);
        for host in self.all() {
            if let Some(topology) = self
                .group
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
                let others = self.group.others(&[leader]);
                others[number % others.len()]
            }
        }
    }

    /// Injects a fault and returns the affected host. A restart or a replacement completes within this call.
    pub(crate) async fn begin(&mut self, fault: &ScheduledFault) -> Result<usize, KitError> {
        let host = self.host_of(fault.target).await;
        let network = self.group.network();
        let process = &self.group.processes()[host];
        match fault.kind {
            FaultKind::Kill => self.kill(host)?,
            // A simultaneous fault may have killed the process already.
            FaultKind::Pause if process.state() != ProcessState::Running => {}
            FaultKind::Pause => process.pause()?,
            FaultKind::Partition => network.isolate(host)?,
            FaultKind::OneWay => {
                for other in self.group.others(&[host]) {
                    match fault.roll % 2 {
                        0 => network.cut_one_way(Host(host), Host(other))?,
                        _ => network.cut_one_way(Host(other), Host(host))?,
                    }
                }
            }
            FaultKind::Reset => self.between(host, |from, to| Rule::refuse(from, to, Ports::All))?,
            FaultKind::Loss => {
                let percent = u8::try_from(5 + fault.roll % 31).unwrap_or(5);
                self.between(host, |from, to| Rule::lose_some(from, to, percent))?;
            }
            FaultKind::Slow => network.limit_bandwidth(host, SLOW_KBIT_PER_S + fault.roll)?,
            FaultKind::Clock => {
                if let Some(file) = self.environment.clocks.get(host) {
                    let sign = if fault.roll.is_multiple_of(2) { '+' } else { '-' };
                    set_clock(file, &format!("{sign}{}", 1 + fault.roll % CLOCK_JUMP_S_MAX))?;
                }
            }
            FaultKind::FullDisk => {
                self.disk_faults.insert(host);
                fill(&self.environment.disks[host].path().join("filler"))?;
            }
            FaultKind::DiskError => {
                self.lose_disk(host, Device::shut_down, "Input/output error")
                    .await?
            }
            FaultKind::ReadOnly => {
                self.lose_disk(host, Device::turn_read_only, "Read-only file system")
                    .await?;
            }
            FaultKind::PowerCut => self.cut_power(&[host])?,
            FaultKind::AllLosePower => self.cut_power(&self.all())?,
            FaultKind::Restart => self.rolling_restart().await?,
            FaultKind::Replace => self.replace(host).await?,
        }
        Ok(host)
    }

    /// Ends all faults. Returns an error message for each replica that exited without cause.
    pub(crate) fn heal(&mut self) -> Result<Vec<String>, KitError> {
        self.group.network().heal()?;
        for file in &self.environment.clocks {
            set_clock(file, "+0")?;
        }
        let mut findings = Vec::new();
        for host in self.all() {
            let process = &self.group.processes()[host];
            if process.state() == ProcessState::Running {
                process.resume()?;
            }
            if self.disk_faults.remove(&host) {
                self.kill(host)?;
                self.environment.disks[host].power_on();
                match fs::remove_file(self.environment.disks[host].path().join("filler")) {
                    Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                        return Err(setup_error(format!("cannot remove the filler file: {error}")));
                    }
                    Ok(()) | Err(_) => {}
                }
            } else if let ProcessState::Exited(Some(code)) = process.state() {
                let log = process.log();
                let last = log.lines().last().unwrap_or_default();
                findings.push(format!(
                    "replica {} ended by itself with code {code}: {last}",
                    process.name()
                ));
            }
            if process.state() != ProcessState::Running {
                process.start()?;
            }
        }
        Ok(findings)
    }

    /// Returns the panics in the replicas' logs. sled's are ignored: it panics when its last flush hits a
    /// failed disk, and the store catches that.
    pub(crate) fn panics(&self) -> Vec<String> {
        let processes = self.group.processes().iter();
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
    fn between(&self, host: usize, rule: impl Fn(Location, Location) -> Rule) -> Result<(), KitError> {
        let others = self.group.others(&[host]).into_iter().map(Host);
        for other in others.chain([Test]) {
            let both = [rule(Host(host), other), rule(other, Host(host))];
            self.group.network().apply(&both)?;
        }
        Ok(())
    }

    fn kill(&self, host: usize) -> Result<(), KitError> {
        let process = &self.group.processes()[host];
        match process.state() {
            ProcessState::Running => process.kill(),
            ProcessState::Exited(_) | ProcessState::New => Ok(()),
        }
    }

    /// Fails the disk under a running replica, which must exit and log the reason.
    async fn lose_disk(&mut self, host: usize, lose: fn(&Device), why: &str) -> Result<(), KitError> {
        let process = &self.group.processes()[host];
        self.disk_faults.insert(host);
        // Pause the process first: the file system would report success for a flush in flight, without
        // persisting it.
        process.pause()?;
        lose(&self.environment.disks[host]);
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
            if self.group.processes()[*host].state() == ProcessState::Running {
                self.group.processes()[*host].pause()?;
            }
        }
        for host in hosts {
            self.environment.disks[*host].shut_down();
        }
        for host in hosts {
            self.kill(*host)?;
            self.environment.disks[*host].power_on();
        }
        Ok(())
    }

    /// Restarts each replica gracefully, waiting for the whole cluster before the next.
    async fn rolling_restart(&self) -> Result<(), KitError> {
        for process in self.group.processes() {
            self.group.wait_until_formed(LONG_TIMEOUT).await?;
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
        self.group.wait_until_formed(LONG_TIMEOUT).await.map(drop)
    }

    /// Restarts a replica with an empty disk, and waits until it has rejoined in place of the old member.
    async fn replace(&self, host: usize) -> Result<(), KitError> {
        self.group.wait_until_formed(LONG_TIMEOUT).await?;
        self.kill(host)?;
        let data = data_on(&self.environment.disks[host]);
        fs::remove_dir_all(&data).map_err(|error| setup_error(format!("{}: {error}", data.display())))?;
        self.group.processes()[host].start()?;
        self.group.wait_until_formed(LONG_TIMEOUT).await.map(drop)
    }
}

fn data_on(disk: &Device) -> PathBuf {
    disk.path().join("data")
}

/// Returns a wrapper command that offsets a program's wall clock by the current contents of `file`. The
/// monotonic clock is not affected.
fn with_clock(library: &Path, file: &Path) -> Vec<OsString> {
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

/// Writes to `path` until the disk is full.
fn fill(path: &Path) -> Result<(), KitError> {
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
