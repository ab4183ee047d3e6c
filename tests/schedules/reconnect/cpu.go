package main

import (
	"fmt"
	"os"
	"path/filepath"
)

// The kernel's default, which Kubernetes uses too.
const cpuPeriodMicros = 100_000

// cpuLimit is the directory of a cgroup with a CPU quota. The empty one limits nothing.
type cpuLimit string

func newCPULimit(cores float64) (cpuLimit, error) {
	root, quotaFile := "/sys/fs/cgroup/cpu", "cpu.cfs_quota_us"
	if _, err := os.Stat(filepath.Join(root, quotaFile)); err != nil {
		root, quotaFile = "/sys/fs/cgroup", "cpu.max"
	}
	dir, err := os.MkdirTemp(root, "quorate-reconnect-")
	if err != nil {
		return "", err
	}
	return cpuLimit(dir), os.WriteFile(filepath.Join(dir, quotaFile), fmt.Append(nil, int(cores*cpuPeriodMicros)), 0)
}

func (limit cpuLimit) add(pid int) error {
	if limit == "" {
		return nil
	}
	return os.WriteFile(filepath.Join(string(limit), "cgroup.procs"), fmt.Append(nil, pid), 0)
}

// remove needs the cgroup's processes to have ended.
func (limit cpuLimit) remove() {
	_ = os.Remove(string(limit))
}
