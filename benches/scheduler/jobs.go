package main

import (
	"context"
	"encoding/json"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"quorate/tests/launcher"
	"quorate/tests/scheduler/testbed"
)

const (
	payload    = "resize images/0123456789abcd.jpg"
	jobsPerTxn = 1000
)

// Both stores get these flags, which only let the jobs in.
var storeFlags = []string{fmt.Sprint("--max-txn-ops=", jobsPerTxn), fmt.Sprint("--quota-backend-bytes=", int64(4<<30))}

// newJob picks the id and the shard as the example does.
func newJob(leader, number uint64, payload string) (string, testbed.Job) {
	job := testbed.Job{Shard: fmt.Sprint(number % testbed.Shards), Payload: payload, Leader: leader}
	return fmt.Sprintf("%012x-%012x", leader, number), job
}

func parseID(id string) (leader, number uint64, err error) {
	if _, err := fmt.Sscanf(id, "%x-%x", &leader, &number); err != nil {
		return 0, 0, fmt.Errorf("%q is not the id of a job", id)
	}
	return leader, number, nil
}

func putJob(key string, job testbed.Job) clientv3.Op {
	row, _ := json.Marshal(job)
	return clientv3.OpPut(key, string(row))
}

// fill writes waiting jobs through the etcd API, once the store has a leader.
func fill(members []*testbed.Node, jobs int, key func(id string) string) error {
	var leader *testbed.Node
	if err := launcher.Await(roundTimeout, func() (err error) {
		leader, err = launcher.Leader(members)
		return err
	}); err != nil {
		return err
	}
	etcd, err := testbed.EtcdClient([]string{leader.Endpoint()})
	if err != nil {
		return err
	}
	defer etcd.Close()
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(2)
	for first := 0; first < jobs; first += jobsPerTxn {
		group.Go(func() error {
			var puts []clientv3.Op
			for number := first; number < min(first+jobsPerTxn, jobs); number++ {
				id, job := newJob(0, uint64(number), payload)
				puts = append(puts, putJob(key(id), job))
			}
			_, err := etcd.Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
	return group.Wait()
}
