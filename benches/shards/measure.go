package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"quorate/tests/launcher"
	"quorate/tests/scheduler/testbed"
	"quorate/tests/schedules/hosts"
)

const (
	kill, powerOff, rollingRestart = "kill", "power-off", "rolling-restart"

	workerCount   = 5
	ttl           = 2 * time.Second
	settleTimeout = 2 * time.Minute
)

type bench struct {
	setup
	bed         *testbed.Testbed
	workers     []*testbed.Node
	router      router
	connections connections
}

// measure prints one round on a new cluster as JSON.
func measure(s setup) (err error) {
	b := &bench{setup: s}
	if b.bed, err = testbed.New(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.bed.SaveLogs(s.Directory)) }()
	if err := b.start(); err != nil {
		return err
	}
	r, err := b.round()
	if err != nil {
		return fmt.Errorf("%s: %w", s.Fault, err)
	}
	log.Printf("%+v", r)
	return json.NewEncoder(os.Stdout).Encode(r)
}

func (b *bench) start() error {
	callers, err1 := b.bed.Add("caller", 1)
	replicas, err2 := b.bed.Add("replica", 3)
	workers, err3 := b.bed.Add("worker", workerCount)
	if err := errors.Join(err1, err2, err3, testbed.StartReplicas(replicas, b.data(), b.Server)); err != nil {
		return err
	}
	if err := launcher.Await(settleTimeout, func() error { _, err := launcher.Leader(replicas); return err }); err != nil {
		return err
	}
	b.workers, b.connections.dial = workers, callers[0].Dial
	store := launcher.Endpoints(replicas)
	err := testbed.Each(workers, func(n *testbed.Node) error {
		// To save time, loads are instant until the round begins.
		n.Command = testbed.Command("worker", workerConfig{b.design, 0, n.Endpoint(), store})
		err := n.Start()
		n.Command = testbed.Command("worker", workerConfig{b.design, b.Load, n.Endpoint(), store})
		return err
	})
	if err != nil {
		return err
	}
	// Workers that join before there are items need no balancing, which saves time.
	time.Sleep(300 * time.Millisecond)
	newRouter := newQuorateRouter
	if b.OnEtcd {
		newRouter = newEtcdRouter
	}
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	b.router, err = newRouter(ctx, b.setup, store, grpc.WithContextDialer(callers[0].Dial))
	return err
}

func (b *bench) round() (round, error) {
	if err := b.settle(); err != nil {
		return round{}, err
	}
	err := testbed.Each(b.workers, func(n *testbed.Node) error {
		_, err := invoke[bool](context.Background(), &b.connections, n.Endpoint(), "Service.SetLoadTime", b.Load)
		return err
	})
	if err != nil {
		return round{}, err
	}
	c := &caller{router: b.router, connections: &b.connections, round: round{Design: b.Name, Load: b.Load.Seconds(), Fault: b.Fault}}
	ctx, stop := context.WithCancel(context.Background())
	c.calls.Go(func() { c.sweep(ctx, shardKeys) })
	// This spreads the faults over the time between two renewals.
	time.Sleep(rand.N(ttl / 2))
	if b.Fault == rollingRestart {
		began := time.Now()
		if err = testbed.Each(b.workers, b.restart); err == nil {
			err = launcher.Await(settleTimeout, func() error { _, err := b.balance(); return err })
		}
		c.round.RestartSeconds = time.Since(began).Round(100 * time.Millisecond).Seconds()
	} else {
		err = b.crash(c, b.workers[rand.N(workerCount)], b.Fault == powerOff)
	}
	stop()
	c.calls.Wait()
	return c.round, err
}

// crash calls each of the victim's shards at the instant of the fault, so that the sweep's phase cannot shorten a wait.
func (b *bench) crash(c *caller, victim *testbed.Node, isSilent bool) (err error) {
	shards := b.shardsOf(victim)
	c.round.Shards = len(shards)
	if isSilent {
		var links *hosts.LinkFault
		if links, err = hosts.NewLinkFault(hosts.DropAll, testbed.Hosts(victim), testbed.Hosts(b.bed.Nodes...)); err != nil {
			return err
		}
		if err := links.Inject(); err != nil {
			return err
		}
		defer func() { _, healed := links.Heal(); err = errors.Join(err, healed) }()
	}
	began := time.Now()
	if err := launcher.Stop(syscall.SIGKILL, victim.Process); err != nil {
		return err
	}
	var calls sync.WaitGroup
	for _, shard := range shards {
		calls.Go(func() { c.call(shard, began) })
	}
	calls.Wait()
	// The round includes the end of the victim's session, which comes after a promotion.
	time.Sleep(ttl - time.Since(began))
	return nil
}

// restart returns once the new process owns a shard.
func (b *bench) restart(n *testbed.Node) error {
	log.Printf("restarting %s, which owns %d shards", n.Name, len(b.shardsOf(n)))
	if err := errors.Join(launcher.Stop(syscall.SIGTERM, n.Process), n.Start()); err != nil {
		return err
	}
	return launcher.Await(settleTimeout, func() error {
		if status, err := b.status(n); err != nil || status.Loaded == 0 || len(b.shardsOf(n)) == 0 {
			return errors.Join(err, errors.New("the worker owns no shard"))
		}
		return nil
	})
}

// settle waits until all copies are loaded, every worker owns about its share, and nothing has moved for half a second.
func (b *bench) settle() error {
	var before map[string]int
	since := time.Now()
	return launcher.Await(settleTimeout, func() error {
		owned, unbalanced := b.balance()
		loaded := 0
		err := testbed.Each(b.workers, func(n *testbed.Node) error {
			status, err := b.status(n)
			if loaded += status.Loaded; err == nil && status.Loading > 0 {
				return fmt.Errorf("it has %+v", status)
			}
			return err
		})
		if err != nil || unbalanced != nil || loaded != shardCount*(1+b.Copies) || !maps.Equal(owned, before) {
			before, since = owned, time.Now()
		}
		if time.Since(since) < 500*time.Millisecond {
			return errors.Join(err, fmt.Errorf("the workers have not settled: they have loaded %d shards, and own %v", loaded, owned))
		}
		return nil
	})
}

// balance counts the shards by owner. It fails unless each has one, and every worker owns about its share.
func (b *bench) balance() (map[string]int, error) {
	owned := map[string]int{}
	for _, shard := range shardKeys {
		owned[b.router.owner(shard)]++
	}
	for _, n := range b.workers {
		if owned[""] > 0 || owned[n.Endpoint()] < shardCount/workerCount*3/4 {
			return owned, fmt.Errorf("the shards are not balanced: %v", owned)
		}
	}
	return owned, nil
}

func (b *bench) status(n *testbed.Node) (Status, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return invoke[Status](ctx, &b.connections, n.Endpoint(), "Service.Status", "")
}

func (b *bench) shardsOf(n *testbed.Node) (shards []string) {
	address := n.Endpoint()
	for _, shard := range shardKeys {
		if b.router.owner(shard) == address {
			shards = append(shards, shard)
		}
	}
	return shards
}
