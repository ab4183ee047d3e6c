package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"log"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	"quorate/tests/scheduler/testbed"
)

const membersPrefix = "/workers/"

// top returns the first workers of a shard by rendezvous hashing. The first is its owner.
func top(count int, shard string, workers []string) []string {
	scores := map[string]uint64{}
	for _, worker := range workers {
		hash := sha256.Sum256([]byte(shard + "/" + worker))
		scores[worker] = binary.BigEndian.Uint64(hash[:])
	}
	ranked := slices.SortedFunc(slices.Values(workers), func(a, b string) int { return cmp.Compare(scores[a], scores[b]) })
	return ranked[:min(count, len(ranked))]
}

// A view lists the addresses of the workers. Its context ends when there is a later view.
type view struct {
	context.Context
	replaced context.CancelFunc
	workers  []string
}

// members follows the registered workers with a watch.
type members struct{ atomic.Pointer[view] }

func watchMembers(ctx context.Context, etcd *clientv3.Client) (*members, error) {
	listed, err := etcd.Get(ctx, membersPrefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	m := &members{}
	m.publish(nil)
	for _, member := range listed.Kvs {
		m.set(member.Key, true)
	}
	go func() {
		for response := range etcd.Watch(context.Background(), membersPrefix, clientv3.WithPrefix(), clientv3.WithRev(listed.Header.Revision+1)) {
			for _, event := range response.Events {
				m.set(event.Kv.Key, event.Type == clientv3.EventTypePut)
			}
		}
		log.Fatal("the watch has ended")
	}()
	return m, nil
}

func (m *members) set(key []byte, present bool) {
	address := strings.TrimPrefix(string(key), membersPrefix)
	workers := without(m.Load().workers, address)
	if present {
		workers = append(workers, address)
	}
	m.publish(workers)
}

func (m *members) publish(workers []string) {
	ctx, cancel := context.WithCancel(context.Background())
	if old := m.Swap(&view{ctx, cancel, workers}); old != nil {
		old.replaced()
	}
}

func without(workers []string, address string) []string {
	return slices.DeleteFunc(slices.Clone(workers), func(worker string) bool { return worker == address })
}

func runEtcdWorker(ctx context.Context, c workerConfig) error {
	etcd, err := testbed.EtcdClient(c.Store)
	if err != nil {
		return err
	}
	members, err := watchMembers(ctx, etcd)
	if err != nil {
		return err
	}
	service, held := newService(c.Load, true), map[string]context.CancelFunc{}
	place := func(v *view) *sync.WaitGroup {
		workers, loads := append(without(v.workers, c.Address), c.Address), &sync.WaitGroup{}
		for _, shard := range shardKeys {
			switch wanted := slices.Contains(top(1+c.Copies, shard, workers), c.Address); {
			case wanted && held[shard] == nil:
				running, stop := context.WithCancel(context.Background())
				held[shard] = stop
				loads.Add(1)
				go service.run(running, shard, func() (func(), error) { return loads.Done, nil })
			case !wanted && held[shard] != nil:
				held[shard]()
				delete(held, shard)
			}
		}
		return loads
	}
	// The worker loads its shards before it registers, so that its return delays no call.
	current := members.Load()
	place(current).Wait()
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(int(ttl.Seconds())))
	if err = errors.Join(err, service.listen(c.Address)); err != nil {
		return err
	}
	if _, err := etcd.Put(ctx, membersPrefix+c.Address, "", clientv3.WithLease(session.Lease())); err != nil {
		return err
	}
	for {
		select {
		case <-current.Done():
			current = members.Load()
			place(current)
		case <-session.Done():
			return errors.New("the lease has expired")
		case <-ctx.Done():
			// The worker revokes its lease, and serves until the caller has seen that.
			defer time.Sleep(100 * time.Millisecond)
			return session.Close()
		}
	}
}

func newEtcdRouter(ctx context.Context, s setup, store []string, dialer grpc.DialOption) (router, error) {
	etcd, err := testbed.EtcdClient(store, dialer)
	if err != nil {
		return nil, err
	}
	members, err := watchMembers(ctx, etcd)
	if s.TriesSecond {
		return eitherWorker{members}, err
	}
	return members, err
}

// eitherWorker turns to a shard's second worker once the owner has failed, or has not responded for ownerTimeout.
type eitherWorker struct{ *members }

const ownerTimeout = 100 * time.Millisecond

func (e eitherWorker) call(ctx context.Context, shard string, attempt func(context.Context, string) error) error {
	return e.members.call(ctx, shard, func(ctx context.Context, owner string) error {
		first, cancel := context.WithTimeout(ctx, ownerTimeout)
		defer cancel()
		err := attempt(first, owner)
		if err == nil {
			return nil
		}
		if second := top(1, shard, without(e.Load().workers, owner)); len(second) > 0 {
			return attempt(ctx, second[0])
		}
		return err
	})
}

func (m *members) owner(shard string) string {
	return strings.Join(top(1, shard, m.Load().workers), "")
}

// call retries as Quorate's routes do: as soon as the view changes, or 100 ms after a failure.
func (m *members) call(ctx context.Context, shard string, attempt func(context.Context, string) error) (err error) {
	for ctx.Err() == nil {
		inView, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(m.Load().Context, cancel)
		if err = attempt(inView, m.owner(shard)); err != nil {
			select {
			case <-inView.Done():
			case <-time.After(100 * time.Millisecond):
			}
		}
		stop()
		cancel()
		if err == nil {
			return nil
		}
	}
	return errors.Join(ctx.Err(), err)
}
