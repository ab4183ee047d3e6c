package hosts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Cgroup is a directory of cgroup v2. Its freezer sends no signal, so a thaw does not resume a program that the fence stopped.
type Cgroup string

// OwnCgroup returns the cgroup of this process.
func OwnCgroup() (Cgroup, error) {
	mounts, err1 := os.ReadFile("/proc/self/mounts")
	groups, err2 := os.ReadFile("/proc/self/cgroup")
	mount := regexp.MustCompile(`(?m)^\S+ (\S+) cgroup2 `).FindSubmatch(mounts)
	group := regexp.MustCompile(`(?m)^0::(.*)$`).FindSubmatch(groups)
	if mount == nil || group == nil {
		return "", errors.Join(errors.New("cgroup v2 is not mounted"), err1, err2)
	}
	return Cgroup(filepath.Join(string(mount[1]), string(group[1]))), nil
}

func (c Cgroup) Child(name string) (Cgroup, error) {
	return Cgroup(c.path(name)), os.MkdirAll(c.path(name), 0o755)
}

// Remove kills the processes of this cgroup and of those below it, and deletes them all.
func (c Cgroup) Remove() error {
	if err := c.Kill(); err != nil {
		return err
	}
	for deadline := time.Now().Add(10 * time.Second); c.hasState("populated 1") && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	entries, err := os.ReadDir(string(c))
	for _, entry := range entries {
		if entry.IsDir() {
			err = errors.Join(err, Cgroup(c.path(entry.Name())).Remove())
		}
	}
	return errors.Join(err, os.Remove(string(c)))
}

func (c Cgroup) Kill() error       { return c.write("cgroup.kill", 1) }
func (c Cgroup) Add(pid int) error { return c.write("cgroup.procs", pid) }
func (c Cgroup) Freeze() error     { return c.write("cgroup.freeze", 1) }
func (c Cgroup) Thaw() error       { return c.write("cgroup.freeze", 0) }
func (c Cgroup) Frozen() bool      { return c.hasState("frozen 1") }

// CPU returns the processor time that the cgroup has used.
func (c Cgroup) CPU() (time.Duration, error) {
	var microseconds time.Duration
	stat, err := os.ReadFile(c.path("cpu.stat"))
	if err == nil {
		_, err = fmt.Sscanf(string(stat), "usage_usec %d", &microseconds)
	}
	return microseconds * time.Microsecond, err
}

func (c Cgroup) hasState(state string) bool {
	events, err := os.ReadFile(c.path("cgroup.events"))
	return err == nil && strings.Contains(string(events), state)
}

func (c Cgroup) write(file string, value int) error {
	return os.WriteFile(c.path(file), []byte(strconv.Itoa(value)), 0)
}

func (c Cgroup) path(name string) string { return filepath.Join(string(c), name) }
