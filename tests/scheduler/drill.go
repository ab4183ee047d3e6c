package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc"

	quorate "quorate/clients/go"
	"quorate/tests/launcher"
	"quorate/tests/scheduler/check"
	"quorate/tests/scheduler/testbed"
	"quorate/tests/schedules/hosts"
	"quorate/tests/schedules/record"
)

const (
	recoveryTimeout = time.Minute
	// Slow syncs keep calls in flight when a fault begins, without a heavy load.
	syncDelay = 20 * time.Millisecond
	// The router's address on its link to the first host.
	storeAddress = "10.77.1.1:7000"
)

type drillConfig struct {
	Scheduler, Directory string
	Replicas, Faults     int
	Seed, Standbys       uint64
	// Control makes the mistakes that the rules must catch.
	Control bool
}

type drill struct {
	drillConfig
	bed               *testbed.Testbed
	replicas, workers []*testbed.Node
	journal           journal
	submitters        submitters
	store             *Store
	random            *rand.Rand
	// The leader, and the owner of each shard, at the last recovery.
	leader *testbed.Node
	owners [testbed.Shards]*testbed.Node
}

// runDrill saves the logs and the history in the directory, and prints the check.Result as JSON.
func runDrill(config drillConfig) (err error) {
	d := &drill{drillConfig: config, random: rand.New(rand.NewPCG(config.Seed, uint64(config.Replicas)))}
	if d.bed, err = testbed.New(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.bed.SaveLogs(d.Directory)) }()
	if d.journal, err = openJournal(filepath.Join(d.Directory, "events.json")); err != nil {
		return err
	}
	if err := d.startReplicas(); err != nil {
		return err
	}
	if err := d.setStandbys(); err != nil {
		return err
	}
	if err := d.startWorkers(); err != nil {
		return err
	}
	if err := d.injectFaultsUnderLoad(); err != nil {
		return err
	}
	history := check.History{TTL: ttl}
	if history.Commits, err = d.finalCommits(); err != nil {
		return err
	}
	if history.Events, err = d.journal.read(); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(check.Check(history))
}

func (d *drill) startReplicas() (err error) {
	data := filepath.Join(d.Directory, "data")
	if err := hosts.MountMemory(data); err != nil {
		return err
	}
	if d.replicas, err = d.bed.Add("replica", d.Replicas); err != nil {
		return err
	}
	for _, n := range d.replicas {
		n.Disk = new(hosts.Disk)
		n.Disk.Slow(syncDelay)
	}
	// Some replicas catch up from a snapshot, and must rebuild their queues. The checks need the whole history.
	return testbed.StartReplicas(d.replicas, data, []string{d.Scheduler, "serve"}, "--snapshot-every=500", "--snapshot-keep=10",
		"--auto-compaction-retention=1000h")
}

func (d *drill) setStandbys() error {
	if d.Standbys == 0 {
		return nil
	}
	conn, err := quorate.NewConn(quorate.Config{Seeds: launcher.Endpoints(d.replicas)})
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout)
	defer cancel()
	return conn.Pool(testbed.Pool).SetPolicy(ctx, quorate.Standbys(d.Standbys))
}

func (d *drill) startWorkers() (err error) {
	listener, err := net.Listen("tcp", storeAddress)
	if err != nil {
		return err
	}
	if d.store, err = serveStore(d.journal, listener); err != nil {
		return err
	}
	if d.workers, err = d.bed.Add("worker", 3); err != nil {
		return err
	}
	return testbed.Each(d.workers, func(n *testbed.Node) error {
		n.Command = testbed.Command("worker", workerConfig{
			Name: n.Name, Journal: d.journal.file.Name(), Store: storeAddress, Seeds: launcher.Endpoints(d.replicas), Control: d.Control,
			Prepares: d.Standbys > 0,
		})
		return n.Start()
	})
}

func (d *drill) startSubmitters(ctx context.Context) error {
	clients, err := d.bed.Add("client", 1)
	if err != nil {
		return err
	}
	d.submitters.journal = d.journal
	dialer := []grpc.DialOption{grpc.WithContextDialer(clients[0].Dial)}
	return errors.Join(
		d.submitters.followLeader(ctx, quorate.Config{Seeds: launcher.Endpoints(d.replicas), RequestIDs: !d.Control, DialOptions: dialer}),
		testbed.Each(d.replicas, func(n *testbed.Node) error { return d.submitters.stayWith(ctx, n) }))
}

func (d *drill) injectFaultsUnderLoad() error {
	ctx, stop := context.WithCancel(context.Background())
	defer d.submitters.Wait()
	defer stop()
	if err := d.startSubmitters(ctx); err != nil {
		return err
	}
	if err := d.awaitRecovery(); err != nil {
		return fmt.Errorf("the cluster did not start: %w", err)
	}
	mix := faultMix
	if d.Control {
		mix = controlMix
	}
	for i := range d.Faults {
		if i%len(mix) == 0 {
			mix = shuffled(d.random, mix)
		}
		f := mix[i%len(mix)]
		targets, duration := d.resolve(f.target), f.duration(d.random)
		var names []string
		for _, n := range targets {
			names = append(names, n.Name)
		}
		log.Printf("%3d at %v: %s %s %v for %v", i+1, record.Now().Round(time.Millisecond), f.action, f.target, names, duration)
		if err := d.inject(f, targets, duration); err != nil {
			return err
		}
		if err := d.awaitRecovery(); err != nil {
			return fmt.Errorf("no recovery: %w", err)
		}
	}
	return nil
}

// awaitRecovery waits until a job is accepted, every shard is worked on, and all replicas follow one leader.
func (d *drill) awaitRecovery() error {
	// Until then, a write can come from a run that is already cancelled.
	accepted, since := d.submitters.accepted.Load(), record.Now()+cleanup+writeInterval
	return launcher.Await(recoveryTimeout, func() (err error) {
		if err := testbed.Each(slices.Concat(d.replicas, d.workers), (*testbed.Node).CheckAlive); err != nil {
			return err
		}
		if d.submitters.accepted.Load() == accepted {
			return errors.New("no job is accepted")
		}
		for shard := range d.owners {
			write := d.store.lastWrite(fmt.Sprint(shard))
			if write.At < since {
				return fmt.Errorf("no worker runs shard %d", shard)
			}
			d.owners[shard] = d.workers[slices.IndexFunc(d.workers, func(n *testbed.Node) bool { return n.Name == write.Run.Worker })]
		}
		if err := testbed.Each(d.replicas, (*testbed.Node).CheckReady); err != nil {
			return err
		}
		d.leader, err = launcher.Leader(d.replicas)
		return err
	})
}
