package main

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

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
	if err := startEtcd(members, s); err != nil {
		return nil, err
	}
	if err := fill(members, s.Jobs, bucketKey); err != nil {
		return nil, err
	}
	var p pair
	if p.etcd, err = testbed.EtcdClient(testbed.Endpoints(members)); err != nil {
		return nil, err
	}
	if p.schedulers, err = bed.Add("scheduler", 2); err != nil {
		return nil, err
	}
	return p, testbed.Each(p.schedulers, func(n *testbed.Node) error {
		n.Command = testbed.Command("standby", standbyConfig{Listen: n.Endpoint(), Etcd: p.etcd.Endpoints()})
		return n.Start()
	})
}

func startEtcd(members []*testbed.Node, s setup) error {
	var cluster []string
	for _, n := range members {
		cluster = append(cluster, n.Name+"=http://"+n.Address+":2380")
	}
	return testbed.Each(members, func(n *testbed.Node) error {
		clients, peers := "http://"+n.Endpoint(), "http://"+n.Address+":2380"
		n.Command = append([]string{
			s.Binary, "--name", n.Name, "--data-dir", filepath.Join(s.data(), n.Name), "--initial-cluster", strings.Join(cluster, ","),
			"--listen-client-urls", clients, "--advertise-client-urls", clients,
			"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--snapshot-count", "10000",
		}, storeFlags...)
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
	return p.schedulers[slices.Index(testbed.Endpoints(p.schedulers), string(candidates.Kvs[0].Value))], nil
}

func (p pair) connect(dialer grpc.DialOption) (connection, error) {
	return connectToPair(p.etcd, testbed.Endpoints(p.schedulers), dialer)
}

// resume restarts the scheduler, which has lost its lease.
func (p pair) resume(n *testbed.Node) error {
	return errors.Join(n.Kill(), n.Cgroup.Thaw(), n.Restart())
}
