package client

import (
	"context"
	"errors"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

func SessionKey(process record.Process) string { return SessionPrefix + "node-" + process.String() }

func (p *program) leaseID() clientv3.LeaseID { return clientv3.LeaseID(p.lease.Load()) }

func (p *program) startSession() {
	p.retry("grant", func(ctx context.Context) error {
		grant, err := p.etcd.Grant(ctx, int64(schedule.SessionTTL.Seconds()))
		if err == nil {
			p.lease.Store(int64(grant.ID))
		}
		return err
	})
	key := SessionKey(p.Process)
	revision, created := p.create(key)
	if !created {
		p.exit("the session key is taken")
	}
	go p.keepAlive()
	// Every Milvus process watches the others' sessions, which does not make it a standby.
	go func() {
		for range p.etcd.Watch(context.Background(), SessionPrefix, clientv3.WithPrefix(), clientv3.WithPrevKV()) {
		}
	}()
	if p.Style == schedule.Watch {
		go func() {
			if p.awaitDeletion(key, revision) {
				p.exit("the session key was deleted")
			}
		}()
	}
}

// create writes the key under the lease if it is absent. It returns the revision of that write, or of the failed attempt.
func (p *program) create(key string) (revision int64, created bool) {
	attempts := p.retry("create", func(ctx context.Context) error {
		response, err := p.etcd.Txn(ctx).
			If(clientv3.Compare(clientv3.Version(key), "=", 0)).
			Then(clientv3.OpPut(key, p.Process.String(), clientv3.WithLease(p.leaseID()))).
			Commit()
		if err == nil {
			revision, created = response.Header.Revision, response.Succeeded
		} else if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			p.exit("the lease was not found")
		}
		return err
	})
	// An attempt that failed may have been applied.
	if !created && attempts > 1 {
		if kvs := p.get(key).Kvs; len(kvs) == 1 && kvs[0].Lease == p.lease.Load() {
			return kvs[0].CreateRevision, true
		}
	}
	return revision, created
}

// awaitDeletion returns false if the watch fails first.
func (p *program) awaitDeletion(key string, revision int64) bool {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for response := range p.etcd.Watch(ctx, key, clientv3.WithPrevKV(), clientv3.WithRev(revision)) {
		for _, event := range response.Events {
			if event.Type == clientv3.EventTypeDelete {
				return true
			}
		}
	}
	p.note("the watch of %s ended", key)
	return false
}

func (p *program) keepAlive() {
	for {
		renewals, err := p.etcd.KeepAlive(context.Background(), p.leaseID())
		if err != nil {
			p.exit(err.Error())
		}
		for range renewals {
			p.report(record.Renewed, 0)
		}
		p.note("renewals stopped")
		p.confirmLease()
	}
}

// confirmLease exits unless the store reports within one TTL that the lease has time left.
func (p *program) confirmLease() {
	ctx, cancel := context.WithTimeout(context.Background(), schedule.SessionTTL)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(retryDelay) {
		if response, err := p.etcd.TimeToLive(ctx, p.leaseID()); err == nil {
			if response.TTL <= 0 {
				p.exit("the lease has expired")
			}
			return
		}
	}
	p.exit("the store did not confirm the lease")
}

func (p *program) exit(reason string) {
	p.note("exits: %s", reason)
	os.Exit(80)
}
