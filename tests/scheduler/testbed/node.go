package testbed

import (
	"errors"
	"fmt"
	"syscall"

	"quorate/tests/launcher"
	"quorate/tests/schedules/hosts"
)

// Node is a host with one program.
type Node struct {
	*hosts.Host
	*launcher.Process
}

// Start may follow Kill at once.
func (n *Node) Start() error { return launcher.Start(n.Process) }

// Kill fails if the program has exited by itself.
func (n *Node) Kill() error { return n.Signal(syscall.SIGKILL) }

// CheckReady fails unless the replica has caught up.
func (n *Node) CheckReady() error { return n.CheckReadyAt(9091) }

func (n *Node) Freeze() error { return n.Cgroup.Freeze() }

func (n *Node) Thaw() error {
	if !n.Cgroup.Frozen() {
		return errors.New("the host was not frozen")
	}
	return n.Cgroup.Thaw()
}

func Hosts(nodes ...*Node) (all []*hosts.Host) {
	for _, n := range nodes {
		all = append(all, n.Host)
	}
	return all
}

// Each stops at the first error.
func Each(nodes []*Node, action func(*Node) error) error {
	for _, n := range nodes {
		if err := action(n); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	return nil
}
