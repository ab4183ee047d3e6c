package history

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
)

const watchesPerStream = 12

// Long streams outlast faults. On short ones, a watch is mostly catching up while the others are not.
var streamLengths = []time.Duration{5 * time.Second, 5 * time.Second, 300 * time.Millisecond, 300 * time.Millisecond}

// sharedStreams puts many watches on each gRPC stream, and asks for progress. etcd's traffic has one watch on a stream.
type sharedStreams struct {
	*load
	prefix string
	newest atomic.Int64
}

func (l *load) startSharedStreams(prefix string) {
	s := &sharedStreams{load: l, prefix: prefix}
	for _, longest := range streamLengths {
		l.running.Go(func() {
			for !l.isFinished() {
				s.runOne(rand.N(longest))
			}
		})
	}
}

// runOne ends all watches by closing their client. etcd's client can panic if it cancels one while progress is requested:
// https://github.com/etcd-io/etcd/issues/21969
func (s *sharedStreams) runOne(length time.Duration) {
	endpoints := s.endpoints
	if rand.N(2) == 0 {
		// This client cannot move away from a fault.
		endpoints = []string{endpoints[rand.N(len(endpoints))]}
	}
	recording, err := s.clients.NewClient(endpoints)
	if err != nil {
		panic(err)
	}
	defer recording.Close()
	for i := 0; i < watchesPerStream && !s.isFinished(); i++ {
		s.addWatch(recording)
		step, cancel := context.WithTimeout(s.ctx, length/watchesPerStream)
		recording.RequestProgress(step)
		<-step.Done()
		cancel()
	}
}

func (s *sharedStreams) addWatch(recording *client.RecordingClient) {
	prefix, start := s.prefix, max(1, s.newest.Load()-rand.Int64N(30))
	switch rand.N(8) {
	case 0:
		// This watch gets only progress notifications.
		prefix = "idle/"
	case 1:
		start = 0
	}
	responses := recording.Watch(s.ctx, prefix, start, true, rand.N(2) == 0, rand.N(2) == 0)
	go func() {
		for response := range responses {
			s.newest.Store(max(s.newest.Load(), response.Header.GetRevision(), response.CompactRevision))
		}
	}()
}
