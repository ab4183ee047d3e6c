// Package hosts makes hosts whose processes, links, disks and logs can fail.
package hosts

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// The main thread cannot be discarded, so `inside` must never get it.
func init() { runtime.LockOSThread() }

// Host is a network namespace and a cgroup. The caller's namespace routes between the hosts.
type Host struct {
	Name, Address string
	Cgroup        Cgroup
	Log           *Log
	// Inner is an empty cgroup below the host's, for freezing a single process.
	Inner Cgroup
	// Disk is nil if the host's syncs cannot be delayed.
	Disk *Disk
}

// Isolated returns a command that runs in new namespaces, which have no link to any other network.
func Isolated(ctx context.Context, arguments ...string) *exec.Cmd {
	// The shell is PID 1 and reaps orphans, because a zombie would count as a member of its process group.
	command := exec.CommandContext(ctx, "unshare", "--net", "--pid", "--mount-proc", "--fork", "--kill-child",
		"sh", "-c", `"$@"; exit`, "sh")
	command.Args = append(command.Args, arguments...)
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return command
}

// Prepare makes the caller's network and mount namespaces ready for hosts. They must be new ones.
func Prepare() error {
	if routes, err := tool("", "ip", "route", "show", "table", "all"); err != nil {
		return err
	} else if routes != "" {
		return fmt.Errorf("the network namespace is not a new one")
	}
	if err := MountMemory("/run/netns"); err != nil {
		return err
	}
	return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0)
}

func MountMemory(directory string) error {
	if err := os.MkdirAll(directory, 0o755); err != nil {
		return err
	}
	return unix.Mount("tmpfs", directory, "tmpfs", 0, "")
}

func New(name string, number int, parent Cgroup) (h *Host, err error) {
	h = &Host{Name: name, Address: fmt.Sprintf("10.77.%d.2", number)}
	router := fmt.Sprintf("10.77.%d.1", number)
	outer := fmt.Sprintf("netns add %[1]s\nlink add name %[1]s up type veth peer name eth0 netns %[1]s\naddress add %[2]s/24 dev %[1]s\n", name, router)
	if _, err = tool(outer, "ip", "-batch", "-"); err != nil {
		return nil, err
	}
	inner := fmt.Sprintf("link set lo up\nlink set eth0 up\naddress add %s/24 dev eth0\nroute add 10.77.0.0/16 via %s\n", h.Address, router)
	if _, err = tool(inner, "ip", "-n", name, "-batch", "-"); err != nil {
		return nil, err
	}
	if h.Cgroup, err = parent.Child(name); err != nil {
		return nil, err
	}
	if h.Inner, err = h.Cgroup.Child("inner"); err != nil {
		return nil, err
	}
	// As in an unprivileged container, the proxy cannot create a cgroup.
	if err = h.Cgroup.write("cgroup.max.descendants", 1); err != nil {
		return nil, err
	}
	h.Log, err = newLog()
	return h, err
}

// Start runs a command as a service manager does: in a new session, and without the caller's variables.
func (h *Host) Start(arguments []string) (*exec.Cmd, error) {
	cgroup, err := os.Open(string(h.Cgroup))
	if err != nil {
		return nil, err
	}
	defer cgroup.Close()
	command := exec.Command(arguments[0], arguments[1:]...)
	// The hosts' network is private, and their clients have no login.
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "QUORATE_OPEN_PEER_PORT=true", "QUORATE_OPEN_CLIENT_PORT=true"}
	command.Stdout, command.Stderr = h.Log.writer, h.Log.writer
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true, UseCgroupFD: true, CgroupFD: int(cgroup.Fd())}
	return command, h.inside(func() error {
		if h.Disk != nil {
			if err := h.Disk.attach(); err != nil {
				return err
			}
		}
		return command.Start()
	})
}

// Find returns the id of the host's process that runs this executable.
func (h *Host) Find(executable string) (int, error) {
	pids, err := os.ReadFile(h.Cgroup.path("cgroup.procs"))
	if err != nil {
		return 0, err
	}
	for pid := range strings.FieldsSeq(string(pids)) {
		// A replica's second process has the same command line.
		if name, _ := os.ReadFile("/proc/" + pid + "/comm"); string(name) == "memory-holder\n" {
			continue
		}
		if line, _ := os.ReadFile("/proc/" + pid + "/cmdline"); strings.HasPrefix(string(line), executable+"\x00") {
			return strconv.Atoi(pid)
		}
	}
	return 0, os.ErrProcessDone
}

// Dial connects from this host to an IP address and port.
func (h *Host) Dial(ctx context.Context, address string) (conn net.Conn, err error) {
	err = h.inside(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", address)
		return err
	})
	return conn, err
}

// inside runs the function on a thread in the host's network namespace. The thread stays locked, so Go discards it.
func (h *Host) inside(function func() error) error {
	namespace, err := os.Open("/run/netns/" + h.Name)
	if err != nil {
		return err
	}
	defer namespace.Close()
	result := make(chan error)
	go func() {
		runtime.LockOSThread()
		err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			err = function()
		}
		result <- err
	}()
	return <-result
}

func tool(input, name string, arguments ...string) (string, error) {
	command := exec.Command(name, arguments...)
	command.Stdin = strings.NewReader(input)
	output, err := command.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", command, err, output)
	}
	return string(output), nil
}
