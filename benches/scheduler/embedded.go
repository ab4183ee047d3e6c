package main

import (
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

func (e embedded) resume(n *testbed.Node) error { return n.Thaw() }
