package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/tests/launcher"
	"quorate/tests/scheduler/check"
	"quorate/tests/scheduler/testbed"
)

const endKey = testbed.TablesPrefix + "end/"

// finalCommits lets the workers finish, and returns the tables' history, which must be the same on every replica.
func (d *drill) finalCommits() (commits []check.Commit, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*recoveryTimeout)
	defer cancel()
	etcd, err := testbed.EtcdClient(launcher.Endpoints(d.replicas))
	if err != nil {
		return nil, err
	}
	defer etcd.Close()
	if d.Control {
		// A lost claim leaves its job unfinished, so the control cannot wait for all.
		err = writeUnguarded(ctx, etcd)
	} else {
		err = awaitJobs(ctx, etcd)
	}
	// No worker may record a claim that commits after the history's end.
	if err := errors.Join(err, testbed.Each(d.workers, (*testbed.Node).Kill)); err != nil {
		return nil, err
	}
	d.recordFault(check.Killed, d.workers)
	if _, err := etcd.Put(ctx, endKey, ""); err != nil {
		return nil, err
	}
	err = testbed.Each(d.replicas, func(n *testbed.Node) error {
		own, err := readCommits(ctx, n)
		if err == nil && n != d.replicas[0] && !slices.Equal(own, commits) {
			return errors.New("its history differs from that of the first replica")
		}
		commits = own
		return err
	})
	encoded, _ := json.Marshal(commits)
	return commits, errors.Join(err, os.WriteFile(filepath.Join(d.Directory, "commits.json"), encoded, 0o644))
}

// awaitJobs waits for as long as the number of jobs falls. The rule lost-job reports those that remain.
func awaitJobs(ctx context.Context, etcd *clientv3.Client) error {
	remaining := int64(math.MaxInt64)
	for fell := time.Now(); remaining > 0 && time.Since(fell) < recoveryTimeout; time.Sleep(time.Second) {
		response, err := etcd.Get(ctx, testbed.JobsPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return err
		}
		if response.Count < remaining {
			remaining, fell = response.Count, time.Now()
		}
	}
	return nil
}

// writeUnguarded commits a job under an old leader's token, to a shard that no worker runs. The etcd API checks no term.
func writeUnguarded(ctx context.Context, etcd *clientv3.Client) error {
	row, _ := json.Marshal(testbed.Job{Shard: "none", Payload: "unguarded", Leader: 1})
	_, err := etcd.Put(ctx, testbed.JobsPrefix+"unguarded", string(row))
	return err
}

func readCommits(ctx context.Context, replica *testbed.Node) (commits []check.Commit, err error) {
	etcd, err := testbed.EtcdClient([]string{replica.Endpoint()})
	if err != nil {
		return nil, err
	}
	defer etcd.Close()
	for response := range etcd.Watch(ctx, testbed.TablesPrefix, clientv3.WithPrefix(), clientv3.WithRev(1)) {
		if err := response.Err(); err != nil {
			return nil, err
		}
		for _, event := range response.Events {
			key := string(event.Kv.Key)
			if key == endKey {
				return commits, nil
			}
			commit := check.Commit{Revision: event.Kv.ModRevision, Deleted: event.Type == clientv3.EventTypeDelete}
			if id, isJob := strings.CutPrefix(key, testbed.JobsPrefix); isJob {
				commit.ID = id
			} else if !strings.HasPrefix(key, testbed.ReportsPrefix) {
				continue
			}
			if !commit.Deleted {
				if err := json.Unmarshal(event.Kv.Value, &commit); err != nil {
					return nil, fmt.Errorf("%s: %w", key, err)
				}
			}
			commits = append(commits, commit)
		}
	}
	return nil, errors.New("the history is incomplete")
}
