package main

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	quorate "quorate/clients/go"
	"quorate/tests/launcher"
	"quorate/tests/scheduler/testbed"
)

// embedded is three replicas of examples/scheduler.
type embedded []*testbed.Node

func startEmbedded(bed *testbed.Testbed, s setup) (system, error) {
	replicas, err := bed.Add("replica", 3)
	if err != nil {
		return nil, err
	}
	if err := testbed.StartReplicas(replicas, s.data(), []string{s.Binary, "serve"}, storeFlags...); err != nil {
		return nil, err
	}
	return embedded(replicas), fill(replicas, s.Jobs, func(id string) string { return testbed.JobsPrefix + id })
}

func (e embedded) active() (*testbed.Node, error) {
	if err := testbed.Each(e, (*testbed.Node).CheckReady); err != nil {
		return nil, err
	}
	return launcher.Leader(e)
}

func (e embedded) connect(dialer grpc.DialOption) (connection, error) {
	return quorate.NewConn(quorate.Config{Seeds: launcher.Endpoints(e), RequestIDs: true, DialOptions: []grpc.DialOption{dialer}})
}

// own runs a worker that only holds the shards.
func (e embedded) own(ctx context.Context, conn connection) (tokens, func(), error) {
	ctx, cancel := context.WithCancel(ctx)
	shards, ended := make(chan quorate.Item), make(chan error, 1)
	hold := func(ctx context.Context, shard quorate.Item) error {
		select {
		case shards <- shard:
		case <-ctx.Done():
		}
		return nil
	}
	go func() {
		ended <- quorate.Worker{Pool: testbed.Pool, Name: "probe"}.Run(ctx, conn.(*quorate.Conn), hold)
	}()
	owned := tokens{}
	for len(owned) < testbed.Shards {
		select {
		case shard := <-shards:
			owned[shard.Key] = shard.Token
		case err := <-ended:
			cancel()
			return nil, nil, errors.Join(errors.New("the worker did not get every shard"), err)
		}
	}
	return owned, func() { cancel(); <-ended }, nil
}

func (e embedded) resume(n *testbed.Node) error { return n.Thaw() }
