package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"syscall"
	"time"

	"quorate/tests/launcher"
)

const (
	// Of sessions and leases. It is the default of Quorate's clients.
	ttl           = 10 * time.Second
	payloadBytes  = 100
	fillTimeout   = 3 * time.Minute
	roundTimeout  = time.Minute
	settleTime    = 2 * time.Second
	pollInterval  = 50 * time.Millisecond
	writeInterval = 10 * time.Millisecond
)

// A store is one of the systems, with its kind of client.
type store interface {
	server() []string
	// runMember returns only after a failure.
	runMember(endpoints []string, number int, m *member) error
	newWriter(endpoints []string) (writer, error)
}

type writer interface {
	write(ctx context.Context) error
	// addItems adds one item for each member, unless the members write their own.
	addItems(ctx context.Context, batch int) error
	// notifyFleet gives the members a reason to show that they are back.
	notifyFleet(ctx context.Context) error
	Close() error
}

type record struct {
	System  string  `json:"system"`
	Clients int     `json:"clients"`
	Items   int     `json:"items"`
	Each    []round `json:"each,omitempty"`
	// Of the leader, the two followers and the fleet.
	Idle []usage `json:"idle,omitempty"`
	// Why the run ended early.
	Failed string `json:"failed,omitempty"`
}

type round struct {
	WriteMs int64 `json:"write_ms"`
	BackMs  int64 `json:"back_ms"`
	// The new leader's, from the kill until all clients are back, for each client.
	LeaderCPUUs int64 `json:"leader_cpu_us"`
}

type bench struct {
	store
	replicas []*launcher.Process
	fleet    fleet
}

// measure returns an error only if the cluster does not start, or a process of the fleet fails. Any other failure is a result.
func measure(target store, directory string) (r record, err error) {
	cluster, err := launcher.OnLoopback(directory, 0, target.server()...)
	if err != nil {
		return r, err
	}
	b := bench{store: target, replicas: cluster.Replicas}
	if err = start(b.replicas...); err == nil {
		b.fleet, err = startFleet(launcher.Endpoints(b.replicas))
	}
	if err != nil {
		return r, errors.Join(err, launcher.Stop(syscall.SIGKILL, b.replicas...))
	}
	r = record{System: *system, Clients: *size, Items: *itemsEach}
	failure := b.run(&r)
	err = b.fleet.stop()
	// A run that fails after a kill leaves that replica dead, which Stop would report too.
	if failure = cmp.Or(failure, launcher.Stop(syscall.SIGKILL, b.replicas...)); failure != nil {
		r.Failed = failure.Error()
	}
	return r, err
}

func (b bench) run(r *record) error {
	if err := b.fill(); err != nil {
		return fmt.Errorf("before the kills, %w", err)
	}
	time.Sleep(2 * settleTime)
	leader, followers, err := b.roles()
	if err != nil {
		return err
	}
	r.Idle, err = measureUsage([]int{leader.Pid()}, []int{followers[0].Pid()}, []int{followers[1].Pid()}, b.fleet.pids())
	if err != nil {
		return err
	}
	for number := range *rounds {
		one, err := b.killLeader(number == *rounds-1)
		if err != nil {
			return fmt.Errorf("at kill %d, %w", number+1, err)
		}
		r.Each = append(r.Each, one)
	}
	return nil
}

func start(replicas ...*launcher.Process) error {
	err := launcher.Start(replicas...)
	for _, replica := range replicas {
		if err == nil {
			err = launcher.Await(roundTimeout, replica.CheckReady)
		}
	}
	return err
}

// await fails as soon as a session is lost, or with the given problem when the context ends.
func (b bench) await(ctx context.Context, problem string, condition func(totals) bool) (totals, error) {
	for ; ; time.Sleep(pollInterval) {
		sum, err := b.fleet.send(report)
		switch {
		case err != nil:
			return sum, err
		case sum.Lost > 0:
			return sum, fmt.Errorf("%d or more sessions were lost", sum.Lost)
		case condition(sum):
			return sum, nil
		case ctx.Err() != nil:
			log.Printf("%s: %+v", problem, sum)
			return sum, errors.New(problem)
		}
	}
}

func (b bench) roles() (leader *launcher.Process, followers []*launcher.Process, err error) {
	leader, err = launcher.LeaderByMetrics(b.replicas)
	return leader, slices.DeleteFunc(slices.Clone(b.replicas), func(p *launcher.Process) bool { return p == leader }), err
}

func (b bench) fill() error {
	ctx, cancel := context.WithTimeout(context.Background(), fillTimeout)
	defer cancel()
	if _, err := b.await(ctx, "not all clients joined", func(sum totals) bool { return sum.FirstBackAt > 0 }); err != nil {
		return err
	}
	w, err := b.newWriter(launcher.Endpoints(b.replicas))
	if err != nil {
		return err
	}
	defer w.Close()
	// Thousands of workers on a few cores lack the CPU to start all items at once and still renew their sessions.
	for batch := range *itemsEach {
		if err := w.addItems(ctx, batch); err != nil {
			return err
		}
		items := int64((batch + 1) * *size)
		if _, err := b.await(ctx, "not all items ran", func(sum totals) bool { return sum.Items >= items }); err != nil {
			return err
		}
	}
	return nil
}

func (b bench) killLeader(isLast bool) (r round, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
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
	// A watch that has had a recent event resumes without a scan of old revisions.
	if err := errors.Join(w.write(ctx), w.notifyFleet(ctx)); err != nil {
		return r, err
	}
	before, err := b.fleet.send(pauseCollector)
	if err != nil {
		return r, err
	}
	time.Sleep(settleTime)
	killedAt := time.Now()
	if r, err = b.failOver(ctx, w, leader, followers); err != nil {
		return r, err
	}
	if _, err := b.fleet.send(resumeCollector); err != nil {
		return r, err
	}
	if err := start(leader); err != nil {
		return r, err
	}
	if isLast {
		// A session that is not renewed after the kill ends only now.
		time.Sleep(time.Until(killedAt.Add(ttl + settleTime)))
	}
	after, err := b.await(ctx, "not all clients had their connections and items again", func(sum totals) bool {
		return sum.Connects >= before.Connects+int64(*size) && sum.Items == int64(*size**itemsEach)
	})
	if err == nil && after.Stopped > before.Stopped {
		err = fmt.Errorf("%d items stopped", after.Stopped-before.Stopped)
	}
	return r, err
}

func (b bench) failOver(ctx context.Context, w writer, leader *launcher.Process, followers []*launcher.Process) (r round, err error) {
	cpuBefore, err := cpuTimes(followers)
	if err != nil {
		return r, err
	}
	killedAt := time.Now()
	if err := leader.Signal(syscall.SIGKILL); err != nil {
		return r, err
	}
	if waitForWrite(ctx, w); ctx.Err() != nil {
		return r, errors.New("no write succeeded")
	}
	r.WriteMs = time.Since(killedAt).Milliseconds()
	if err := w.notifyFleet(ctx); err != nil {
		return r, err
	}
	after, err := b.await(ctx, "not all clients came back", func(sum totals) bool { return sum.FirstBackAt > killedAt.UnixNano() })
	if err != nil {
		return r, err
	}
	r.BackMs = time.Unix(0, after.LastBackAt).Sub(killedAt).Milliseconds()
	cpuAfter, err := cpuTimes(followers)
	if err != nil {
		return r, err
	}
	successor, err := launcher.LeaderByMetrics(followers)
	r.LeaderCPUUs = (cpuAfter[successor] - cpuBefore[successor]).Microseconds() / int64(*size)
	return r, err
}

func cpuTimes(replicas []*launcher.Process) (times map[*launcher.Process]time.Duration, err error) {
	times = map[*launcher.Process]time.Duration{}
	for _, replica := range replicas {
		if times[replica], err = cpuTime(replica.Pid()); err != nil {
			return nil, err
		}
	}
	return times, nil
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
