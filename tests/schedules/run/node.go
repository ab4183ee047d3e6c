package run

import (
	"errors"
	"os"
	"sync"
	"time"

	"quorate/tests/schedules/hosts"
	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

// node is a host with a service manager for one replica or client.
type node struct {
	*hosts.Host
	journal   *record.Journal
	isReplica bool
	// executable is that of the replica or the client, also if the command starts a proxy.
	executable string
	command    func(record.Process) []string

	mutex   sync.Mutex
	starts  int
	current *instance
}

type instance struct {
	name    record.Process
	process *os.Process
	exited  chan struct{}
	// held means that a fault ends this process, and starts the next one.
	held bool
}

func (n *node) start() error {
	n.mutex.Lock()
	name := record.Process{Host: n.Name, Generation: n.starts}
	n.starts++
	n.mutex.Unlock()
	// This blocks while the host is paused.
	command, err := n.Start(n.command(name))
	if err != nil {
		return err
	}
	started := &instance{name: name, process: command.Process, exited: make(chan struct{})}
	n.mutex.Lock()
	n.current = started
	n.mutex.Unlock()
	n.journal.Add(record.Event{Process: name, Kind: record.Started})
	go func() {
		command.Wait()
		n.onExit(started, command.ProcessState)
	}()
	return nil
}

func (n *node) onExit(ended *instance, state *os.ProcessState) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	event := record.Event{Process: ended.name, Kind: record.Exited, Text: state.String()}
	if !ended.held {
		if n.isReplica {
			event.Kind = record.Crashed
		}
		time.AfterFunc(schedule.RestartDelay, func() {
			if err := n.start(); err != nil {
				panic(err)
			}
		})
	}
	n.journal.Add(event)
	n.current = nil
	close(ended.exited)
}

// running returns nil between an exit and the next start.
func (n *node) running() *instance {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return n.current
}

// hold is like running, and leaves the next start to the caller.
func (n *node) hold() *instance {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if n.current != nil {
		n.current.held = true
	}
	return n.current
}

func (i *instance) awaitExit() error {
	select {
	case <-i.exited:
		return nil
	case <-time.After(5 * time.Second):
		return errors.New("the process did not end")
	}
}

// signal bypasses the proxy.
func (n *node) signal(signal os.Signal) error {
	pid, err := n.Find(n.executable)
	if err != nil {
		return err
	}
	process, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	return process.Signal(signal)
}
