// Package testbed runs programs on hosts that can fail. The scheduler's fault test and its benchmark share it.
package testbed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"quorate/tests/launcher"
	"quorate/tests/schedules/hosts"
)

const cgroupVariable = "TESTBED_CGROUP"

// Command returns the arguments that start this program in another role. WithConfig decodes the configuration there.
func Command(role string, config any) []string {
	self, err1 := os.Executable()
	encoded, err2 := json.Marshal(config)
	if err := errors.Join(err1, err2); err != nil {
		panic(err)
	}
	return []string{self, role, string(encoded)}
}

func HasRole(role string) bool { return len(os.Args) == 3 && os.Args[1] == role }

func WithConfig[T any](main func(T) error) error {
	var config T
	if err := json.Unmarshal([]byte(os.Args[2]), &config); err != nil {
		return err
	}
	return main(config)
}

// Isolate runs a command in new namespaces, where it can call New, and decodes its output. No process outlives it.
func Isolate(arguments []string, timeout time.Duration, output any) (err error) {
	if os.Geteuid() != 0 {
		return errors.New("namespaces and cgroups need root")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	parent, err := hosts.OwnCgroup()
	if err != nil {
		return err
	}
	cgroup, err := parent.Child(fmt.Sprintf("testbed-%d", os.Getpid()))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cgroup.Remove()) }()
	command := hosts.Isolated(ctx, arguments...)
	command.Env = []string{"PATH=" + os.Getenv("PATH"), cgroupVariable + "=" + string(cgroup)}
	command.Stderr = os.Stderr
	encoded, err := command.Output()
	if err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	return json.Unmarshal(encoded, output)
}

// Testbed is a network of nodes. The calling process is their router, which no fault hits.
type Testbed struct {
	Cgroup hosts.Cgroup
	Nodes  []*Node
}

func New() (*Testbed, error) {
	cgroup := os.Getenv(cgroupVariable)
	if cgroup == "" {
		return nil, errors.New("this process was not started by Isolate")
	}
	return &Testbed{Cgroup: hosts.Cgroup(cgroup)}, hosts.Prepare()
}

// Add creates the nodes PREFIX1, PREFIX2 and so on.
func (t *Testbed) Add(prefix string, count int) (added []*Node, err error) {
	for i := range count {
		host, err := hosts.New(fmt.Sprint(prefix, i+1), len(t.Nodes)+1, t.Cgroup)
		if err != nil {
			return nil, err
		}
		node := &Node{host, &launcher.Process{Member: launcher.At(host.Name, host.Address), Spawn: host.Start}}
		t.Nodes, added = append(t.Nodes, node), append(added, node)
	}
	return added, nil
}

func (t *Testbed) SaveLogs(directory string) error {
	return Each(t.Nodes, func(n *Node) error { return n.Log.Save(filepath.Join(directory, n.Name+".log")) })
}
