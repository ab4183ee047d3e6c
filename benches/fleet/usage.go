package main

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// A whole number of keepalive periods in both systems.
const idleTime = 10 * time.Second

type usage struct {
	CPUPercent float64 `json:"cpu_percent"`
	MemoryMB   int     `json:"memory_mb"`
}

func measureUsage(pids ...int) (all []usage, err error) {
	before := make([]int, len(pids))
	for i, pid := range pids {
		if before[i], _, err = readStat(pid); err != nil {
			return nil, err
		}
	}
	time.Sleep(idleTime)
	for i, pid := range pids {
		ticks, pages, err := readStat(pid)
		if err != nil {
			return nil, err
		}
		// A tick is a hundredth of a second.
		all = append(all, usage{float64(ticks-before[i]) / idleTime.Seconds(), pages * os.Getpagesize() / 1e6})
	}
	return all, nil
}

func readStat(pid int) (cpuTicks, residentPages int, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, 0, err
	}
	_, afterName, _ := strings.Cut(string(text), ") ")
	fields := strings.Fields(afterName)
	user, err1 := strconv.Atoi(fields[11])
	kernel, err2 := strconv.Atoi(fields[12])
	residentPages, err = strconv.Atoi(fields[21])
	return user + kernel, residentPages, errors.Join(err, err1, err2)
}
