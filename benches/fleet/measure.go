package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"quorate/tests/launcher"
)

const (
	timeout       = 4 * time.Minute
	settleTime    = 3 * time.Second
	writeInterval = 10 * time.Millisecond
	// The dials are counted for this long after a kill.
	downTime = 6 * time.Second
)

// A store is one of the two systems.
type store interface {
	server() []string
	// runMember returns only after a failure.
	runMember(endpoints []string, number int, m *member) error
	// addItems adds one item for each member, and returns how many the fleet must then run.
	addItems(endpoints []string, batch int) (int64, error)
	newWriter(endpoints []string) (writer, error)
}

type writer interface {
	write(ctx context.Context) error
	// notifyFleet gives the members a reason to show that they are back.
	notifyFleet(ctx context.Context) error
	Close() error
}

type record struct {
	System  string  `json:"system"`
	Clients int     `json:"clients"`
	Lost    int64   `json:"lost"`
	Each    []round `json:"each"`
	// Of the leader, the two followers and the fleet.
	Idle []usage `json:"idle"`
}

type round struct {
	WriteMs int64 `json:"write_ms"`
	BackMs  int64 `json:"back_ms"`
	Dials   int64 `json:"dials"`
}

type bench struct {
	store
	replicas []*launcher.Process
	fleet    *fleet
}

func measure(target store, directory string) (r record, err error) {
	cluster, err := launcher.OnLoopback(directory, 0, target.server()...)
	if err != nil {
		return r, err
	}
	b := bench{store: target, replicas: cluster.Replicas}
	defer func() { err = errors.Join(err, launcher.Stop(syscall.SIGKILL, b.replicas...)) }()
	if err := start(b.replicas...); err != nil {
		return r, err
	}
	if b.fleet, err = startFleet(launcher.Endpoints(b.replicas)); err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, b.fleet.stop()) }()
	r = record{System: *system, Clients: *size}
	if r.Idle, err = b.fillAndRest(); err != nil {
		return r, err
	}
	for range *rounds {
		one, err := b.killLeader()
		if err != nil {
			return r, err
		}
		r.Each = append(r.Each, one)
	}
	sum, err := b.fleet.totals()
	r.Lost = sum.Lost
	return r, err
}

func start(replicas ...*launcher.Process) error {
	err := launcher.Start(replicas...)
	for _, replica := range replicas {
		if err == nil {
			err = launcher.Await(timeout, replica.CheckReady)
		}
	}
	return err
}

func (b bench) await(condition func(totals) bool) (sum totals, err error) {
	err = launcher.Await(timeout, func() (err error) {
		if sum, err = b.fleet.totals(); err == nil && !condition(sum) {
			err = fmt.Errorf("the fleet is not ready: %+v", sum)
		}
		return err
	})
	return sum, err
}

func (b bench) roles() (leader *launcher.Process, followers []*launcher.Process, err error) {
	leader, err = launcher.Leader(b.replicas)
	return leader, slices.DeleteFunc(slices.Clone(b.replicas), func(p *launcher.Process) bool { return p == leader }), err
}

func (b bench) fillAndRest() ([]usage, error) {
	if _, err := b.await(func(sum totals) bool { return sum.FirstBackAt > 0 }); err != nil {
		return nil, err
	}
	// Thousands of workers in one process lack the CPU to start all items at once and still renew their sessions.
	for batch := range itemsPerWorker {
		items, err := b.addItems(launcher.Endpoints(b.replicas), batch)
		if err != nil {
			return nil, err
		}
		if _, err := b.await(func(sum totals) bool { return sum.Items == items }); err != nil {
			return nil, err
		}
	}
	time.Sleep(2 * settleTime)
	leader, followers, err := b.roles()
	if err != nil {
		return nil, err
	}
	return measureUsage(leader.Pid(), followers[0].Pid(), followers[1].Pid(), b.fleet.Process.Pid)
}

func (b bench) killLeader() (r round, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	leader, followers, err := b.roles()
	if err != nil {
		return r, err
	}
	// etcd's client is fastest without the member that fails. Quorate's finds the leader in any case.
	w, err := b.newWriter(launcher.Endpoints(followers))
	if err != nil {
		return r, err
	}
	defer w.Close()
	if err := w.write(ctx); err != nil {
		return r, err
	}
	time.Sleep(settleTime)
	before, err := b.fleet.totals()
	killedAt := time.Now()
	if err := errors.Join(err, leader.Signal(syscall.SIGKILL)); err != nil {
		return r, err
	}
	waitForWrite(ctx, w)
	r.WriteMs = time.Since(killedAt).Milliseconds()
	if err := errors.Join(ctx.Err(), w.notifyFleet(ctx)); err != nil {
		return r, err
	}
	time.Sleep(time.Until(killedAt.Add(downTime)))
	after, err := b.await(func(sum totals) bool { return sum.FirstBackAt > killedAt.UnixNano() })
	r.BackMs, r.Dials = time.Unix(0, after.LastBackAt).Sub(killedAt).Milliseconds(), after.Dials-before.Dials
	if err := errors.Join(err, start(leader)); err != nil {
		return r, err
	}
	// The clients connect to the restarted replica.
	time.Sleep(settleTime)
	return r, nil
}

// waitForWrite starts one write after another, without waiting for responses, until one succeeds.
func waitForWrite(ctx context.Context, w writer) {
	ctx, succeeded := context.WithCancel(ctx)
	defer succeeded()
	for ctx.Err() == nil {
		go func() {
			if w.write(ctx) == nil {
				succeeded()
			}
		}()
		select {
		case <-time.After(writeInterval):
		case <-ctx.Done():
		}
	}
}
