package main

import (
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A whole number of keepalive periods in both systems.
const idleTime = 10 * time.Second

type usage struct {
	CPUPercent float64 `json:"cpu_percent"`
	MemoryMB   int     `json:"memory_mb"`
}

// measureUsage returns one sum for each group of processes.
func measureUsage(groups ...[]int) (all []usage, err error) {
	before := make([]time.Duration, len(groups))
	for i, pids := range groups {
		if before[i], err = cpuTime(pids...); err != nil {
			return nil, err
		}
	}
	time.Sleep(idleTime)
	for i, pids := range groups {
		after, err := cpuTime(pids...)
		if err != nil {
			return nil, err
		}
		bytes, err := residentBytes(pids...)
		if err != nil {
			return nil, err
		}
		permille := 1000 * (after - before[i]) / idleTime
		all = append(all, usage{float64(permille) / 10, bytes / 1e6})
	}
	return all, nil
}

// cpuTime reads the clocks of clock_getcpuclockid(3). The ticks in /proc are too coarse for a failover.
func cpuTime(pids ...int) (sum time.Duration, err error) {
	for _, pid := range pids {
		var used unix.Timespec
		if err := unix.ClockGettime(int32(^pid<<3|2), &used); err != nil {
			return 0, err
		}
		sum += time.Duration(used.Nano())
	}
	return sum, nil
}

func residentBytes(pids ...int) (sum int, err error) {
	for _, pid := range pids {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
		if err != nil {
			return 0, err
		}
		var mapped, resident int
		if _, err := fmt.Sscan(string(text), &mapped, &resident); err != nil {
			return 0, err
		}
		sum += resident * os.Getpagesize()
	}
	return sum, nil
}
