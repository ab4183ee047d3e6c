package main

import (
	"context"
	"errors"
	"log"
	"net"
	"net/rpc"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
)

const callTimeout = 30 * time.Second

// A router finds the address of a shard's owner.
type router interface {
	owner(shard string) string
	call(ctx context.Context, shard string, attempt func(ctx context.Context, address string) error) error
}

// connections has one connection to each worker.
type connections struct {
	dial    func(context.Context, string) (net.Conn, error)
	dialing singleflight.Group
	open    sync.Map
}

func (c *connections) get(ctx context.Context, address string) (*rpc.Client, error) {
	if client, found := c.open.Load(address); found {
		return client.(*rpc.Client), nil
	}
	dialed := c.dialing.DoChan(address, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		conn, err := c.dial(ctx, address)
		if err != nil {
			return nil, err
		}
		client := rpc.NewClient(conn)
		c.open.Store(address, client)
		return client, nil
	})
	select {
	case result := <-dialed:
		client, _ := result.Val.(*rpc.Client)
		return client, result.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func invoke[T any](ctx context.Context, c *connections, address, method string, argument any) (none T, _ error) {
	client, err := c.get(ctx, address)
	if err != nil {
		return none, err
	}
	var response T
	// Sending blocks once the buffer for a silent host is full.
	done := make(chan *rpc.Call, 1)
	go client.Go(method, argument, &response, done)
	select {
	case call := <-done:
		if call.Error != nil && !errors.As(call.Error, new(rpc.ServerError)) && c.open.CompareAndDelete(address, client) {
			client.Close()
		}
		return response, call.Error
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// A caller makes the calls of one round. No call waits for another.
type caller struct {
	router      router
	connections *connections
	calls       sync.WaitGroup

	mu    sync.Mutex
	round round
}

// sweep starts a call every millisecond, for one shard after another.
func (c *caller) sweep(ctx context.Context, shards []string) {
	for i, next := 0, time.Now(); ctx.Err() == nil; i, next = i+1, next.Add(time.Millisecond) {
		time.Sleep(time.Until(next))
		c.calls.Go(func() { c.call(shards[i%len(shards)], next) })
	}
}

// call counts the wait from the time at which the call was due.
func (c *caller) call(shard string, due time.Time) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	var loadedAt time.Time
	began := time.Now()
	err := c.router.call(ctx, shard, func(ctx context.Context, to string) (err error) {
		loadedAt, err = invoke[time.Time](ctx, c.connections, to, "Service.Get", shard)
		return err
	})
	wait := time.Since(due)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.round.Calls++
	c.round.Longest = max(c.round.Longest, float64(wait.Microseconds())/1000)
	if err != nil {
		if c.round.Failed++; c.round.Failed == 1 {
			log.Printf("a call for %s failed: %v", shard, err)
		}
	} else if loadedAt.After(began) {
		c.round.WaitedForLoad++
	}
}
