package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"quorate/tests/launcher"
	"quorate/tests/scheduler/testbed"
)

// pair is the usual design: an active scheduler and a standby, on three etcd members that no fault hits.
type pair struct {
	schedulers []*testbed.Node
	etcd       *clientv3.Client
}

func startPair(bed *testbed.Testbed, s setup) (system, error) {
	members, err := bed.Add("etcd", 3)
	if err != nil {
		return nil, err
	}
	if err := testbed.StartReplicas(members, s.data(), []string{s.Binary, "--snapshot-count=10000"}, storeFlags...); err != nil {
		return nil, err
	}
	if err := fill(members, s.Jobs, bucketKey); err != nil {
		return nil, err
	}
	var p pair
	if p.etcd, err = testbed.EtcdClient(launcher.Endpoints(members)); err != nil {
		return nil, err
	}
	if p.schedulers, err = bed.Add("scheduler", 2); err != nil {
		return nil, err
	}
	return p, testbed.Each(p.schedulers, func(n *testbed.Node) error {
		n.Command = testbed.Command("standby", standbyConfig{Listen: n.Endpoint(), Etcd: p.etcd.Endpoints(), Watches: s.System == onEtcdWatching})
		return n.Start()
	})
}

func (p pair) active() (*testbed.Node, error) {
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	defer cancel()
	candidates, err := p.etcd.Get(ctx, electionPrefix, clientv3.WithFirstCreate()...)
	if err != nil {
		return nil, err
	}
	if candidates.Count != 2 {
		return nil, errors.New("no standby waits")
	}
	return p.schedulers[slices.Index(launcher.Endpoints(p.schedulers), string(candidates.Kvs[0].Value))], nil
}

func (p pair) connect(dialer grpc.DialOption) (connection, error) {
	return connectToPair(p.etcd, launcher.Endpoints(p.schedulers), dialer)
}

// own needs no worker, because these schedulers take any token.
func (p pair) own(context.Context, connection) (tokens, func(), error) {
	owned := tokens{}
	for shard := range testbed.Shards {
		owned[fmt.Sprint(shard)] = 1
	}
	return owned, func() {}, nil
}

// resume restarts the scheduler, which has lost its lease.
func (p pair) resume(n *testbed.Node) error {
	return errors.Join(n.Kill(), n.Cgroup.Thaw(), n.Start())
}
