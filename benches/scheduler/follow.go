package main

import (
	"context"
	"encoding/json"
	"errors"
	"path"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

// followAndTakeOver loads the jobs before the election, and follows them with a watch until it has won.
func (s *etcdScheduler) followAndTakeOver(ctx context.Context, address string) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	now, err := s.etcd.Get(ctx, activeKey)
	if err != nil {
		return err
	}
	if err := s.load(ctx, now.Header.Revision); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.follow(ctx, now.Header.Revision+1, address) })
	group.Go(func() error {
		if err := s.election.Campaign(ctx, address); err != nil {
			return err
		}
		return s.commit(ctx, clientv3.OpPut(activeKey, address))
	})
	return group.Wait()
}

// follow returns at this scheduler's own put of the active key, which comes after every write of its predecessor.
func (s *etcdScheduler) follow(ctx context.Context, from int64, address string) error {
	for response := range s.etcd.Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(from)) {
		for _, event := range response.Events {
			switch key := string(event.Kv.Key); {
			case key == activeKey && string(event.Kv.Value) == address:
				return nil
			case strings.HasPrefix(key, "/jobs/"):
				if err := s.apply(path.Base(key), event); err != nil {
					return err
				}
			}
		}
	}
	return errors.New("the watch has ended")
}

func (s *etcdScheduler) apply(id string, event *clientv3.Event) error {
	if event.Type == clientv3.EventTypeDelete {
		delete(s.claimed, id)
		return nil
	}
	job := &queuedJob{id: id}
	if err := json.Unmarshal(event.Kv.Value, &job.Job); err != nil {
		return err
	}
	queue := s.queues[job.Shard]
	switch {
	case job.Owner == 0:
		s.queues[job.Shard] = append(queue, job)
	case len(queue) > 0 && queue[0].id == id:
		s.queues[job.Shard], s.claimed[id] = queue[1:], job
	default:
		return errors.New("a job was claimed that is not the oldest of its shard")
	}
	return nil
}
