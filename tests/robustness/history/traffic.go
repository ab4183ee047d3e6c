package history

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

const compactionPeriod = time.Second

func init() {
	// With etcd's 200 ms, few calls would outlast a failover and return a result to check.
	traffic.RequestTimeout = 2 * time.Second
}

func (s Setup) traffic() (pattern traffic.Traffic, prefix string) {
	if s.Kubernetes {
		return traffic.Kubernetes, "/registry/pods/"
	}
	return traffic.EtcdPutDeleteLease, "key"
}

// load is the running traffic of one history.
type load struct {
	endpoints []string
	clients   *client.ClientSet
	ctx       context.Context
	cancel    context.CancelFunc
	finished  chan struct{}
	running   sync.WaitGroup
	// At each endpoint, one watch of all keys lasts until it has the last revision.
	lastRevision chan int64
	collected    chan error
}

func startTraffic(setup Setup, endpoints []string) (*load, error) {
	l := &load{
		endpoints:    endpoints,
		clients:      client.NewSet(identity.NewIDProvider(), time.Now()),
		finished:     make(chan struct{}),
		lastRevision: make(chan int64, 1),
		collected:    make(chan error, 1),
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	if err := traffic.CheckEmptyDatabaseAtStart(l.ctx, zap.NewNop(), endpoints, l.clients); err != nil {
		return nil, err
	}
	go func() {
		l.collected <- client.CollectClusterWatchEvents(l.ctx, client.CollectClusterWatchEventsParam{
			Lg: zap.NewNop(), Endpoints: endpoints, MaxRevisionChan: l.lastRevision, ClientSet: l.clients,
		})
	}()

	pattern, prefix := setup.traffic()
	profile, watchProfile := traffic.KeyValueMedium, traffic.WatchDefault
	// These clients also read, and each concurrent read can double the search for a linearization.
	watchProfile.MemberClientCount, watchProfile.ClusterClientCount = 2, 1
	limiter := rate.NewLimiter(rate.Limit(profile.MaximalQPS), profile.MemberClientCount)
	keys, storage := traffic.NewKeyStore(10, prefix), traffic.NewKubernetesStorage()
	l.startSharedStreams(prefix)
	return l, errors.Join(
		traffic.SimulateKeyValueTraffic(l.ctx, &l.running, &profile, endpoints, l.clients, pattern, traffic.RunTrafficLoopParam{
			QPSLimiter:                         limiter,
			IDs:                                l.clients.IdentityProvider(),
			LeaseIDStorage:                     identity.NewLeaseIDStorage(),
			NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
			KeyStore:                           keys,
			Storage:                            storage,
			Finish:                             l.finished,
		}),
		traffic.SimulateWatchTraffic(l.ctx, &l.running, &watchProfile, endpoints, l.clients, pattern, traffic.RunWatchLoopParam{
			Config: watchProfile, QPSLimiter: limiter, KeyStore: keys, Storage: storage, Finish: l.finished, Logger: zap.NewNop(),
		}),
		// The compaction of etcd's traffic panics if its endpoint returns with an older revision, as a new replica does.
		traffic.SimulateCompactionTraffic(l.ctx, &l.running, nil, endpoints, l.clients, traffic.Kubernetes, traffic.RunCompactLoopParam{
			Period: compactionPeriod, Finish: l.finished,
		}),
	)
}

func (l *load) isFinished() bool {
	select {
	case <-l.finished:
		return true
	default:
		return false
	}
}

// finish ends the history with a write, which bounds the calls whose outcome is unknown. Every endpoint must deliver its event.
func (l *load) finish() ([]report.ClientReport, error) {
	defer time.AfterFunc(waitTimeout, l.cancel).Stop()
	close(l.finished)
	l.running.Wait()
	last, err := l.clients.NewClient(l.endpoints)
	if err != nil {
		return nil, err
	}
	put, err := last.Put(l.ctx, "last", "last")
	if err != nil {
		return nil, fmt.Errorf("the last write: %w", err)
	}
	l.lastRevision <- put.Header.Revision
	select {
	case err = <-l.collected:
		return l.clients.Reports(), err
	case <-l.ctx.Done():
		return nil, errors.New("a watch did not get the last write")
	}
}
