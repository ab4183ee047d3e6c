package testbed

import (
	"errors"
	"fmt"
	"os/exec"

	"quorate/tests/schedules/hosts"
)

// Node is a host with one program.
type Node struct {
	*hosts.Host
	Command []string

	running *exec.Cmd
	exited  chan struct{}
}

func (n *Node) Start() error {
	running, err := n.Host.Start(n.Command)
	if err != nil {
		return err
	}
	exited := make(chan struct{})
	n.running, n.exited = running, exited
	go func() {
		running.Wait()
		close(exited)
	}()
	return nil
}

// CheckAlive fails if the program has exited.
func (n *Node) CheckAlive() error {
	select {
	case <-n.exited:
		return fmt.Errorf("ended with %v", n.running.ProcessState)
	default:
		return nil
	}
}

// Kill sends SIGKILL. It fails if the program has exited by itself.
func (n *Node) Kill() error { return n.running.Process.Kill() }

// Restart follows Kill.
func (n *Node) Restart() error {
	<-n.exited
	return n.Start()
}

func (n *Node) Freeze() error { return n.Cgroup.Freeze() }

func (n *Node) Thaw() error {
	if !n.Cgroup.Frozen() {
		return errors.New("the host was not frozen")
	}
	return n.Cgroup.Thaw()
}

// Endpoint is the program's port for clients.
func (n *Node) Endpoint() string { return n.Address + ":2379" }

func Endpoints(nodes []*Node) (endpoints []string) {
	for _, n := range nodes {
		endpoints = append(endpoints, n.Endpoint())
	}
	return endpoints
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
