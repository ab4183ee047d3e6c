// Package run runs one schedule on one setup. It needs network, mount and PID namespaces of its own, whose end cleans up.
package run

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"quorate/tests/launcher"
	"quorate/tests/schedules/client"
	"quorate/tests/schedules/hosts"
	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

const (
	// A run is invalid if a fault, or the phase of a session, is further than this from the schedule.
	tolerance    = 500 * time.Millisecond
	startTimeout = 60 * time.Second
	pollInterval = 100 * time.Millisecond
)

type Config struct {
	Setup    record.Setup
	Schedule schedule.Schedule
	// Store is the path of etcd or quorate.
	Store     string
	Directory string
	Cgroup    hosts.Cgroup
}

// Data is in memory so that runs do not slow each other's disks.
func (c Config) memory() string      { return filepath.Join(c.Directory, "memory") }
func (c Config) journalPath() string { return filepath.Join(c.memory(), "journal") }

type runner struct {
	Config
	events
	replicas, clients []*node
	members           []launcher.Member
	roles             map[schedule.Role]*node
	result            record.Run
}

// Main saves the hosts' logs in the directory, and prints the record.Run as JSON.
func Main(config Config) error {
	r := &runner{Config: config, roles: map[schedule.Role]*node{}, result: record.Run{Setup: config.Setup, Start: record.Now()}}
	if err := r.createHosts(); err != nil {
		return err
	}
	if err := r.run(); err != nil {
		r.result.Invalid = err.Error()
	}
	r.finish(&r.result)
	for _, n := range slices.Concat(r.replicas, r.clients) {
		if err := n.Log.Save(filepath.Join(r.Directory, n.Name+".log")); err != nil {
			return err
		}
	}
	return json.NewEncoder(os.Stdout).Encode(r.result)
}

func (r *runner) createHosts() (err error) {
	if err := hosts.Prepare(); err != nil {
		return err
	}
	if err := hosts.MountMemory(r.memory()); err != nil {
		return err
	}
	if r.journal, err = record.OpenJournal(r.journalPath()); err != nil {
		return err
	}
	for i, role := range schedule.All {
		n := &node{journal: r.journal, isReplica: slices.Contains(schedule.Replicas, role)}
		name := string(role)
		if n.isReplica {
			name = fmt.Sprintf("replica%d", i+1)
		}
		if n.Host, err = hosts.New(name, i+1, r.Cgroup); err != nil {
			return err
		}
		if n.isReplica {
			member := launcher.At(n.Name, n.Address)
			n.executable, n.command = r.Store, func(record.Process) []string { return r.replicaCommand(member) }
			if slices.ContainsFunc(r.Schedule.Faults, func(f schedule.Fault) bool { return f.Kind == schedule.SlowDisk }) {
				n.Disk = new(hosts.Disk)
			}
			r.replicas, r.members = append(r.replicas, n), append(r.members, member)
		} else {
			n.executable, n.command = os.Args[0], func(process record.Process) []string { return r.clientCommand(n, process) }
			r.clients, r.roles[role] = append(r.clients, n), n
		}
	}
	return nil
}

func (r *runner) run() (err error) {
	if err := startAll(r.replicas, r.assignRoles); err != nil {
		return err
	}
	if err := startAll(r.clients, func() error { return r.reported(record.Connected, r.clients...) }); err != nil {
		return err
	}
	go r.monitorLag()
	renewed, err := r.startSessions()
	if err != nil {
		return err
	}
	r.result.Start = renewed + r.Schedule.Phase
	// The leader can have changed since the start.
	time.Sleep(r.result.Start - tolerance - record.Now())
	if err := launcher.Await(tolerance, r.assignRoles); err != nil {
		return err
	}
	for _, role := range schedule.Replicas {
		r.note(r.roles[role].Name, "is %s, at %s", role, r.roles[role].Address)
	}
	links := make([]*hosts.LinkFault, len(r.Schedule.Faults))
	for i, fault := range r.Schedule.Faults {
		if links[i], err = r.prepareLinks(fault); err != nil {
			return err
		}
	}
	if err := r.injectFaults(links); err != nil {
		return err
	}
	return r.settle()
}

func startAll(nodes []*node, ready func() error) error {
	for _, n := range nodes {
		if err := n.start(); err != nil {
			return err
		}
	}
	return launcher.Await(startTimeout, ready)
}

func (r *runner) assignRoles() error {
	leader, err := launcher.Leader(r.members)
	if err != nil {
		return err
	}
	for i, role := range schedule.Replicas {
		r.roles[role] = r.replicas[(slices.Index(r.members, leader)+i)%len(r.replicas)]
	}
	return nil
}

// startSessions returns the time of the sessions' first renewal, once the active coordinator writes and the standby waits.
func (r *runner) startSessions() (time.Duration, error) {
	for _, n := range r.clients {
		if err := n.signal(client.RegisterSignal); err != nil {
			return 0, err
		}
	}
	if err := launcher.Await(startTimeout, func() error {
		return errors.Join(
			r.reported(record.Renewed, r.clients...),
			r.reported(record.Wrote, r.roles[schedule.Active]),
			r.reported(record.Waiting, r.roles[schedule.Standby]))
	}); err != nil {
		return 0, err
	}
	var renewals []time.Duration
	for _, n := range r.clients {
		renewals = append(renewals, r.latest(record.Renewed, record.Process{Host: n.Name}))
	}
	if spread := slices.Max(renewals) - slices.Min(renewals); spread > tolerance {
		return 0, fmt.Errorf("the first renewals are %v apart", spread.Round(time.Millisecond))
	}
	return slices.Min(renewals), nil
}
