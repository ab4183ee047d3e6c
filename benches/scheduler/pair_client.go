package main

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/tests/scheduler/testbed"
)

// pairConn adds no delay of its own: it is connected to both schedulers, watches which is active, and resends a call in
// flight as soon as that changes. It takes one call at a time.
type pairConn struct {
	conns   map[string]*grpc.ClientConn
	routes  chan route
	current route
	stop    context.CancelFunc
}

// A route's context ends when another scheduler becomes active.
type route struct {
	conn *grpc.ClientConn
	ctx  context.Context
}

func connectToPair(etcd *clientv3.Client, endpoints []string, dialer grpc.DialOption) (connection, error) {
	ctx, stop := context.WithCancel(context.Background())
	c := &pairConn{conns: map[string]*grpc.ClientConn{}, routes: make(chan route), stop: stop}
	for _, endpoint := range endpoints {
		conn, err := testbed.Connect(endpoint, dialer)
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
		conn.Connect()
		c.conns[endpoint] = conn
	}
	active, err := etcd.Get(ctx, activeKey)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	changes := etcd.Watch(ctx, activeKey, clientv3.WithRev(active.Header.Revision+1))
	go func() {
		end := func() {}
		for _, kv := range active.Kvs {
			end = c.offer(ctx, string(kv.Value))
		}
		for change := range changes {
			for _, event := range change.Events {
				end()
				end = c.offer(ctx, string(event.Kv.Value))
			}
		}
	}()
	return c, nil
}

func (c *pairConn) offer(ctx context.Context, endpoint string) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	select {
	case c.routes <- route{c.conns[endpoint], ctx}:
	case <-ctx.Done():
	}
	return cancel
}

func (c *pairConn) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	for {
		if c.current.conn != nil {
			attempt, cancel := context.WithCancel(ctx)
			stop := context.AfterFunc(c.current.ctx, cancel)
			err := c.current.conn.Invoke(attempt, method, request, response, options...)
			stop()
			cancel()
			if code := status.Code(err); code != codes.Unavailable && code != codes.Canceled {
				return err
			}
		}
		select {
		case c.current = <-c.routes:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *pairConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "the scheduler has no streaming method")
}

func (c *pairConn) Close() (err error) {
	c.stop()
	for _, conn := range c.conns {
		err = errors.Join(err, conn.Close())
	}
	return err
}
