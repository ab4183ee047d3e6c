package quorate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
)

var (
	errNoMajority   = errors.New("the seeds lead to different clusters, and none has a majority")
	errOtherCluster = errors.New("belongs to another cluster; after a restore, restart this client")
	errOverruled    = errors.New("most seeds lead to another cluster than this one; restart this client")
)

// A seedVote chooses the cluster, by the rules in docs/internals/client-protocol.md. Cluster ids are hexadecimal.
type seedVote struct {
	seeds []string
	// Closed when a cluster is chosen.
	decided chan struct{}

	mu sync.Mutex
	// The last cluster that each seed has named. A seed that fails keeps its vote, so a restart breaks no tie.
	votes map[string]string
	// The seeds that have neither responded nor failed, until the wait is over.
	awaited     map[string]bool
	chosen      string
	isConfirmed bool
	isOverruled bool
}

func newSeedVote(seeds []string) *seedVote {
	v := &seedVote{decided: make(chan struct{}), votes: map[string]string{}, awaited: map[string]bool{}}
	for _, seed := range seeds {
		v.awaited[seed] = true
	}
	v.seeds = slices.Collect(maps.Keys(v.awaited))
	return v
}

// admit counts a report, waits briefly for the other seeds, and fails unless they choose the report's cluster.
// A replica that has joined no cluster passes.
func (v *seedVote) admit(ctx context.Context, address string, clusterID []byte) error {
	cluster := fmt.Sprintf("%x", clusterID)
	v.record(address, cluster)
	if cluster == "" {
		return nil
	}
	if v.check(cluster) == errNoMajority {
		waiting, cancel := context.WithCancel(ctx)
		go func() {
			sleepPatiently(waiting, seedWait)
			cancel()
		}()
		select {
		case <-v.decided:
		case <-waiting.Done():
			v.endWait()
		}
		cancel()
	}
	return v.check(cluster)
}

// record takes the cluster at an address, or "" for a failure.
func (v *seedVote) record(address, cluster string) {
	if !slices.Contains(v.seeds, address) {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.awaited, address)
	if cluster != "" && v.votes[address] != cluster {
		v.votes[address] = cluster
		if v.votesFor(cluster) < len(v.votes) {
			slog.Warn("a seed of Quorate leads to another cluster than the rest", "clusters", fmt.Sprint(v.votes))
		}
	}
	v.count()
}

func (v *seedVote) endWait() {
	v.mu.Lock()
	defer v.mu.Unlock()
	clear(v.awaited)
	v.count()
}

func (v *seedVote) check(cluster string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case v.chosen == "":
		return errNoMajority
	case v.chosen != cluster:
		return errOtherCluster
	case v.isOverruled:
		return errOverruled
	}
	return nil
}

// The callers of count, majorityOf and votesFor hold the lock.
func (v *seedVote) count() {
	if v.isConfirmed || v.isOverruled {
		return
	}
	if v.chosen == "" {
		voters := len(v.seeds)
		if len(v.awaited) == 0 {
			voters = len(v.votes)
		}
		if v.chosen = v.majorityOf(voters); v.chosen == "" {
			return
		}
		close(v.decided)
	}
	v.isConfirmed = 2*v.votesFor(v.chosen) >= len(v.seeds)
	v.isOverruled = !v.isConfirmed && v.majorityOf(len(v.seeds)) != ""
}

func (v *seedVote) majorityOf(voters int) string {
	for _, cluster := range v.votes {
		if 2*v.votesFor(cluster) > voters {
			return cluster
		}
	}
	return ""
}

func (v *seedVote) votesFor(cluster string) (count int) {
	for _, vote := range v.votes {
		if vote == cluster {
			count++
		}
	}
	return count
}
