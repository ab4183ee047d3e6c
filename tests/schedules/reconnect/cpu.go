package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"quorate/tests/launcher"
)

// The kernel's default, which Kubernetes uses too.
const cpuPeriodMicros = 100_000

// cpuLimits are the directories of cgroups with a CPU quota.
type cpuLimits []string

// add takes effect when a replica next starts.
func (limits *cpuLimits) add(replicas []*launcher.Process, cores float64) error {
	root, quotaFile := "/sys/fs/cgroup/cpu", "cpu.cfs_quota_us"
	if _, err := os.Stat(filepath.Join(root, quotaFile)); err != nil {
		root, quotaFile = "/sys/fs/cgroup", "cpu.max"
	}
	for _, replica := range replicas {
		dir, err := os.MkdirTemp(root, "quorate-reconnect-")
		if err != nil {
			return err
		}
		*limits = append(*limits, dir)
		if err := os.WriteFile(filepath.Join(dir, quotaFile), fmt.Append(nil, int(cores*cpuPeriodMicros)), 0); err != nil {
			return err
		}
		spawn := replica.Spawn
		replica.Spawn = func(arguments []string) (*exec.Cmd, error) {
			command, err := spawn(arguments)
			if err != nil {
				return nil, err
			}
			return command, os.WriteFile(filepath.Join(dir, "cgroup.procs"), fmt.Append(nil, command.Process.Pid), 0)
		}
	}
	return nil
}

// remove needs the cgroups' processes to have ended.
func (limits *cpuLimits) remove() {
	for _, dir := range *limits {
		_ = os.Remove(dir)
	}
}
