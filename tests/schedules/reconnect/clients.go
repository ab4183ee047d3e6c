package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/tests/launcher"
)

const (
	// The default of etcd's sessions.
	leaseTTL      = 60 * time.Second
	watchedKey    = "watched"
	sessionPrefix = "sessions/"
)

// client keeps one lease and one watch, and never opens either of them again.
type client struct {
	// The revision of the last event, and the one in the last keepalive response.
	watched, renewed atomic.Int64
	failure          atomic.Pointer[string]
}

func password(user string) string {
	return "password of " + user
}

func connect(ctx context.Context, endpoints []string, user string) (*clientv3.Client, error) {
	etcd, err := clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: endpoints, Username: user, Password: password(user), DialTimeout: leaseTTL, Logger: zap.NewNop(),
	})
	if err == nil {
		context.AfterFunc(ctx, func() { etcd.Close() })
	}
	return etcd, err
}

func (c *client) fail(format string, values ...any) {
	c.failure.CompareAndSwap(nil, new(fmt.Sprintf(format, values...)))
}

func (c *client) start(ctx context.Context, endpoints []string, user string) error {
	etcd, err := connect(ctx, endpoints, user)
	if err != nil {
		return err
	}
	lease, err := etcd.Grant(ctx, int64(leaseTTL.Seconds()))
	if err != nil {
		return err
	}
	put, err := etcd.Put(ctx, fmt.Sprint(sessionPrefix, lease.ID), "", clientv3.WithLease(lease.ID))
	if err != nil {
		return err
	}
	renewals, err := etcd.KeepAlive(ctx, lease.ID)
	if err != nil {
		return err
	}
	go func() {
		for renewal := range renewals {
			c.renewed.Store(renewal.Revision)
		}
		c.fail("the keepalives ended")
	}()
	go c.follow(etcd.Watch(ctx, watchedKey, clientv3.WithRev(put.Header.Revision)))
	return nil
}

func (c *client) follow(watch clientv3.WatchChan) {
	var version int64
	var err error
	for response := range watch {
		err = response.Err()
		for _, event := range response.Events {
			if version++; event.Kv.Version != version {
				c.fail("the watch got version %d instead of %d", event.Kv.Version, version)
			}
			c.watched.Store(event.Kv.ModRevision)
		}
	}
	c.fail("the watch ended: %v", err)
}

// inParallel runs task for 0 to count-1, a few at a time.
func inParallel(count int, task func(int) error) error {
	failures := make([]error, 32)
	var group sync.WaitGroup
	for worker := range failures {
		group.Go(func() {
			for i := worker; i < count && failures[worker] == nil; i += len(failures) {
				failures[worker] = task(i)
			}
		})
	}
	group.Wait()
	return errors.Join(failures...)
}

// waitForAll fails if a client has failed, or is not done within a lease's TTL.
func waitForAll(clients []client, what string, isDone func(*client) bool) error {
	var failures map[string]int
	err := launcher.Await(leaseTTL, func() error {
		waiting := 0
		failures = map[string]int{}
		for i := range clients {
			if failure := clients[i].failure.Load(); failure != nil {
				failures[*failure]++
			} else if !isDone(&clients[i]) {
				waiting++
			}
		}
		if waiting > 0 {
			return fmt.Errorf("%d clients still wait for %s", waiting, what)
		}
		return nil
	})
	if len(failures) > 0 {
		return errors.Join(err, fmt.Errorf("failed clients, while waiting for %s: %v", what, failures))
	}
	return err
}
