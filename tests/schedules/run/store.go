package run

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/tests/schedules/client"
	"quorate/tests/schedules/record"
)

// query connects to one replica from the router, which no network fault hits.
func query[T any](replica *node, request func(context.Context, *clientv3.Client) (T, error)) (result T, err error) {
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{replica.Address + ":2379"}, Logger: zap.NewNop()})
	if err != nil {
		return result, err
	}
	defer etcd.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	if result, err = request(ctx, etcd); err != nil {
		err = fmt.Errorf("%s: %w", replica.Name, err)
	}
	return result, err
}

func sessionKeys(ctx context.Context, etcd *clientv3.Client) (map[string]string, error) {
	response, err := etcd.Get(ctx, client.SessionPrefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	keys := map[string]string{}
	for _, kv := range response.Kvs {
		keys[string(kv.Key)] = string(kv.Value)
	}
	return keys, nil
}

// history returns the writes of all active coordinators. The first of each is its creation of the active key.
func history(ctx context.Context, etcd *clientv3.Client) (commits []record.Commit, err error) {
	const endKey = client.Prefix + "end"
	if _, err := etcd.Put(ctx, endKey, ""); err != nil {
		return nil, err
	}
	var current int64
	for response := range etcd.Watch(ctx, client.Prefix, clientv3.WithPrefix(), clientv3.WithRev(1)) {
		for _, event := range response.Events {
			switch key, revision := string(event.Kv.Key), event.Kv.ModRevision; {
			case key == endKey:
				return commits, nil
			case key == client.ActiveKey && event.Type == clientv3.EventTypeDelete:
				current = 0
			case key == client.ActiveKey:
				current = revision
				commits = append(commits, record.Commit{Revision: revision, Epoch: revision})
			case key == client.WriteKey:
				epoch, err := strconv.ParseInt(string(event.Kv.Value), 10, 64)
				if err != nil {
					return nil, err
				}
				commits = append(commits, record.Commit{Revision: revision, Epoch: epoch, Deposed: epoch != current})
			}
		}
	}
	return nil, errors.New("the history is incomplete")
}
