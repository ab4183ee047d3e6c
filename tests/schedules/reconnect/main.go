// Command reconnect restarts a cluster under thousands of etcd's Go clients, each with a password, a lease and a watch.
// It fails if a watch or a lease ends, or if a watch misses or repeats an event.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/tests/launcher"
)

var (
	quorate     = flag.String("quorate", "quorate", "the binary")
	reference   = flag.String("etcd", "", "run this etcd binary instead, without proxies")
	clientCount = flag.Int("clients", 2000, "the number of clients, each of which needs three open files")
	userCount   = flag.Int("users", 20, "the number of users that the clients share; 0 leaves authentication off")
	cores       = flag.Float64("cpu", 0, "limit each replica to this many cores from its first restart on")
	isProxied   = flag.Bool("proxies", false, "connect the clients through proxies")
)

// A proxy accepts 1,024 connections.
const clientsPerProxy = 1000

// Longer than a replica or a proxy holds a request.
const outage = 12 * time.Second

var restarts = []struct {
	name string
	run  func(launcher.Cluster) error
}{
	{"all replicas are killed", func(c launcher.Cluster) error {
		return errors.Join(launcher.Stop(syscall.SIGKILL, c.Replicas...), launcher.Start(c.Replicas...))
	}},
	{"everything is stopped, and the quorum returns late", func(c launcher.Cluster) error {
		// During the outage the clients reach a replica without a leader, or a proxy without replicas.
		early, late := c.Replicas[:1], c.Replicas[1:]
		if len(c.Proxies) > 0 {
			early, late = c.Proxies, c.Replicas
		}
		err := errors.Join(launcher.Stop(syscall.SIGTERM, c.All()...), launcher.Start(early...))
		time.Sleep(outage)
		return errors.Join(err, launcher.Start(late...))
	}},
}

func main() {
	flag.Parse()
	if *clientCount < 1 || *userCount < 0 || *cores < 0 || *isProxied && *reference != "" {
		log.Fatal("-clients must be positive, -users and -cpu must not be negative, and -proxies excludes -etcd")
	}
	dir, err := os.MkdirTemp("", "quorate-reconnect-")
	if err != nil {
		log.Fatal(err)
	}
	server, proxies := []string{*quorate, "etcd"}, 0
	if *reference != "" {
		server = []string{*reference}
	}
	if *isProxied {
		proxies = (*clientCount + clientsPerProxy - 1) / clientsPerProxy
	}
	log.Printf("%d clients, %d users, %d proxies", *clientCount, *userCount, proxies)
	c, err := launcher.OnLoopback(dir, proxies, server...)
	if err != nil {
		log.Fatal(err)
	}
	if err := run(c); err != nil {
		log.Fatalf("FAILED: %v\nThe logs are in %s", err, dir)
	}
	os.RemoveAll(dir)
}

func run(c launcher.Cluster) error {
	// This is no deadline, which the clients would send with their calls.
	ctx, cancel := context.WithCancel(context.Background())
	time.AfterFunc(15*time.Minute, cancel)
	defer cancel()
	var limits cpuLimits
	defer limits.remove()
	defer launcher.Stop(syscall.SIGKILL, c.All()...)
	if err := launcher.Start(c.All()...); err != nil {
		return err
	}
	if err := watchWithoutQuorum(ctx, c); err != nil {
		return fmt.Errorf("a watch without a quorum: %w", err)
	}
	if err := enableAuth(ctx, c); err != nil {
		return fmt.Errorf("adding users: %w", err)
	}
	clients := make([]client, *clientCount)
	err := inParallel(len(clients), func(i int) error { return clients[i].start(ctx, c.EndpointsOf(i), user(i)) })
	if err != nil {
		return fmt.Errorf("starting clients: %w", err)
	}
	if *cores > 0 {
		if err := limits.add(c.Replicas, *cores); err != nil {
			return fmt.Errorf("-cpu needs root and the cgroup CPU controller: %w", err)
		}
	}
	for _, restart := range restarts {
		log.Print(restart.name)
		if err := restart.run(c); err != nil {
			return err
		}
		if err := check(ctx, c, clients); err != nil {
			return err
		}
	}
	return nil
}

// watchWithoutQuorum expects a stored event from the only replica that runs, and a new event once the others are back.
func watchWithoutQuorum(ctx context.Context, c launcher.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	etcd, err := connect(ctx, launcher.Endpoints(c.Replicas[:1]), "")
	if err != nil {
		return err
	}
	// Unlike a write, a watch waits until the cluster has formed.
	<-etcd.Watch(ctx, "other", clientv3.WithCreatedNotify())
	if _, err := etcd.Put(ctx, "key", "stored"); err != nil {
		return err
	}
	if err := launcher.Stop(syscall.SIGKILL, c.Replicas[1:]...); err != nil {
		return err
	}
	time.Sleep(4 * time.Second)
	watch := etcd.Watch(ctx, "key", clientv3.WithRev(1))
	expect := func(value string) error {
		if got := <-watch; len(got.Events) != 1 || string(got.Events[0].Kv.Value) != value {
			return fmt.Errorf("expected the %s event, got %v (%v)", value, got.Events, got.Err())
		}
		return nil
	}
	if err := errors.Join(expect("stored"), launcher.Start(c.Replicas[1:]...)); err != nil {
		return err
	}
	if _, err := etcd.Put(ctx, "key", "new"); err != nil {
		return err
	}
	return expect("new")
}

// user returns the name under which a client logs in, if it does.
func user(client int) string {
	switch {
	case *userCount == 0:
		return ""
	case client%*userCount == 0:
		return "root"
	}
	return fmt.Sprint("user", client%*userCount)
}

func enableAuth(ctx context.Context, c launcher.Cluster) error {
	if *userCount == 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	etcd, err := connect(ctx, launcher.Endpoints(c.Replicas), "")
	if err != nil {
		return err
	}
	for i := range *userCount {
		if _, err := etcd.UserAdd(ctx, user(i), password(user(i))); err != nil {
			return err
		}
		if _, err := etcd.UserGrantRole(ctx, user(i), "root"); err != nil {
			return err
		}
	}
	_, err = etcd.AuthEnable(ctx)
	return err
}

// check writes the watched key. Every client must then get the event, and renew its lease.
func check(ctx context.Context, c launcher.Cluster, clients []client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	etcd, err := connect(ctx, launcher.Endpoints(c.Replicas), user(0))
	if err != nil {
		return fmt.Errorf("a new login: %w", err)
	}
	put, err := etcd.Put(ctx, watchedKey, "")
	// Only etcd may fail writes, so that there are sessions to compare with.
	for *reference != "" && err != nil && time.Since(began) < 2*leaseTTL {
		log.Printf("  a new write failed: %v", err)
		time.Sleep(time.Second)
		put, err = etcd.Put(ctx, watchedKey, "")
	}
	if err != nil {
		return fmt.Errorf("a new write: %w", err)
	}
	revision := put.Header.Revision
	if err := waitForAll(clients, "the event", func(c *client) bool { return c.watched.Load() == revision }); err != nil {
		return err
	}
	log.Printf("  every watch has the next event %.1f s after the start", time.Since(began).Seconds())
	if err := waitForAll(clients, "a renewal", func(c *client) bool { return c.renewed.Load() >= revision }); err != nil {
		return err
	}
	sessions, err := etcd.Get(ctx, sessionPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	if sessions.Count != int64(len(clients)) {
		return fmt.Errorf("only %d leases still have their key", sessions.Count)
	}
	log.Printf("  all %d leases are renewed", sessions.Count)
	return nil
}
