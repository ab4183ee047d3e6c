package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	pb "quorate/examples/scheduler/go/schedulerpb"
	"quorate/tests/launcher"
	"quorate/tests/scheduler/testbed"
	"quorate/tests/schedules/hosts"
)

const (
	onQuorate, onEtcd = "quorate", "etcd"
	onEtcdWatching    = "etcd-watching"
	setupTimeout      = 5 * time.Minute
	roundTimeout      = time.Minute
	warmUp            = 300 * time.Millisecond
)

type fault string

const (
	none     fault = "none"
	kill     fault = "kill"
	freeze   fault = "freeze"
	powerOff fault = "power-off"
)

var faults = []fault{none, kill, freeze, powerOff}

type setup struct {
	System, Binary, Directory string
	Jobs, Rounds              int
}

func (s setup) data() string { return filepath.Join(s.Directory, "data") }

// system is a running scheduler with its jobs.
type system interface {
	// active returns the node that serves the clients. It fails unless another is ready to take over.
	active() (*testbed.Node, error)
	connect(dialer grpc.DialOption) (connection, error)
	// own makes the client the owner of every shard, until it calls release.
	own(context.Context, connection) (owned tokens, release func(), err error)
	// resume brings a frozen node back.
	resume(*testbed.Node) error
}

type connection interface {
	grpc.ClientConnInterface
	io.Closer
}

type bench struct {
	system
	bed    *testbed.Testbed
	client *testbed.Node
}

// measure prints the results of one setup as JSON. They end with the first round that fails.
func measure(s setup) (err error) {
	var b bench
	if b.bed, err = testbed.New(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.bed.SaveLogs(s.Directory)) }()
	clients, err := b.bed.Add("client", 1)
	if err != nil {
		return err
	}
	b.client = clients[0]
	start := startEmbedded
	if s.System != onQuorate {
		start = startPair
	}
	log.Printf("%s: loading %d jobs", s.System, s.Jobs)
	if b.system, err = start(b.bed, s); err != nil {
		return err
	}
	var results []result
	for _, f := range faults {
		r := repeat(s.Rounds, func() (time.Duration, error) { return b.round(f) })
		r.System, r.Jobs, r.Fault = s.System, s.Jobs, f
		log.Printf("%s: %s: %v ms %s", s.System, f, r.Gaps, r.Failed)
		if results = append(results, r); r.Failed != "" {
			break
		}
	}
	return json.NewEncoder(os.Stdout).Encode(results)
}

func repeat(rounds int, round func() (time.Duration, error)) (r result) {
	for range rounds {
		gap, err := round()
		if err != nil {
			r.Failed = err.Error()
			return r
		}
		r.Gaps = append(r.Gaps, float64(gap.Microseconds())/1000)
	}
	r.Median = median(r.Gaps)
	return r
}

func (b *bench) round(f fault) (gap time.Duration, err error) {
	victim, err := b.awaitIdle()
	if err != nil {
		return 0, err
	}
	inject, heal, err := b.prepare(f, victim)
	if err != nil {
		return 0, err
	}
	conn, err := b.connect(grpc.WithContextDialer(b.client.Dial))
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	defer cancel()
	owned, release, err := b.own(ctx, conn)
	if err != nil {
		return 0, err
	}
	defer release()
	// The random part spreads the faults over the time between two renewals of the lease.
	duration := warmUp
	if f != none {
		duration += rand.N(time.Second)
	}
	p := probe{client: pb.NewSchedulerClient(conn), tokens: owned}
	if err := p.runFor(ctx, duration); err != nil {
		return 0, err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		// The fault must not always hit the same call of the cycle.
		time.Sleep(rand.N(10 * time.Millisecond))
		return inject()
	})
	group.Go(func() (err error) {
		gap, err = p.longestGap(ctx, f != none)
		return err
	})
	if err := group.Wait(); err != nil {
		return 0, err
	}
	// Quorate takes a leader that returns sooner for a false suspicion, and waits longer in the next round.
	if f != none {
		time.Sleep(time.Second - gap)
	}
	return gap, heal()
}

// awaitIdle keeps the loading of jobs, and the last round's restart, out of the measurement. It returns the active node.
func (b *bench) awaitIdle() (active *testbed.Node, err error) {
	const interval = 200 * time.Millisecond
	err = launcher.Await(setupTimeout, func() error {
		if active, err = b.active(); err != nil {
			return err
		}
		before, err1 := b.bed.Cgroup.CPU()
		time.Sleep(interval)
		after, err2 := b.bed.Cgroup.CPU()
		if after-before > interval/4 {
			return fmt.Errorf("the servers still use %v of CPU in %v", after-before, interval)
		}
		return errors.Join(err1, err2)
	})
	return active, err
}

func (b *bench) prepare(f fault, victim *testbed.Node) (inject, heal func() error, err error) {
	switch f {
	case kill:
		return victim.Kill, victim.Start, nil
	case freeze:
		return victim.Freeze, func() error { return b.resume(victim) }, nil
	case powerOff:
		// The links go first, so that no host sees a connection close.
		links, err := hosts.NewLinkFault(hosts.DropAll, testbed.Hosts(victim), testbed.Hosts(b.bed.Nodes...))
		inject = func() error { return errors.Join(links.Inject(), victim.Kill()) }
		heal = func() error {
			_, err := links.Heal()
			return errors.Join(err, victim.Start())
		}
		return inject, heal, err
	}
	nothing := func() error { return nil }
	return nothing, nothing, nil
}
