package main

import (
	"context"
	"errors"
	"net"
	"net/rpc"
	"sync"
	"time"
)

// Service is a worker's part that all designs share.
type Service struct {
	// A call for a missing shard waits for it, because the caller cannot know when it will be loaded.
	holdsCalls bool

	mu       sync.Mutex
	loadTime time.Duration
	status   Status
	served   map[string]time.Time
	waiting  map[string][]chan time.Time
}

// Status counts a worker's shards, including copies.
type Status struct{ Loading, Loaded int }

func newService(loadTime time.Duration, holdsCalls bool) *Service {
	return &Service{loadTime: loadTime, holdsCalls: holdsCalls, served: map[string]time.Time{}, waiting: map[string][]chan time.Time{}}
}

func (s *Service) listen(address string) error {
	listener, err := net.Listen("tcp", address)
	if err = errors.Join(err, rpc.Register(s)); err == nil {
		go rpc.Accept(listener)
	}
	return err
}

// Get returns the time at which the shard's load ended.
func (s *Service) Get(shard string, loadedAt *time.Time) error {
	loaded := make(chan time.Time, 1)
	s.locked(func() {
		if at, found := s.served[shard]; found || !s.holdsCalls {
			loaded <- at
		} else {
			s.waiting[shard] = append(s.waiting[shard], loaded)
		}
	})
	if *loadedAt = <-loaded; loadedAt.IsZero() {
		return errors.New("not the owner")
	}
	return nil
}

func (s *Service) Status(_ string, status *Status) error {
	s.locked(func() { *status = s.status })
	return nil
}

func (s *Service) SetLoadTime(loadTime time.Duration, _ *bool) error {
	s.locked(func() { s.loadTime = loadTime })
	return nil
}

// run loads a shard, waits in own, and serves the shard until the context ends.
func (s *Service) run(ctx context.Context, shard string, own func() (ready func(), err error)) error {
	var loadTime time.Duration
	s.locked(func() { s.status.Loading++; loadTime = s.loadTime })
	select {
	case <-time.After(loadTime):
	case <-ctx.Done():
		s.locked(func() { s.status.Loading-- })
		return ctx.Err()
	}
	loadedAt := time.Now()
	s.locked(func() { s.status.Loading--; s.status.Loaded++ })
	defer s.locked(func() { s.status.Loaded--; delete(s.served, shard) })
	ready, err := own()
	if err != nil {
		return err
	}
	s.locked(func() {
		s.served[shard] = loadedAt
		for _, call := range s.waiting[shard] {
			call <- loadedAt
		}
		delete(s.waiting, shard)
	})
	ready()
	<-ctx.Done()
	return nil
}

func (s *Service) locked(action func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	action()
}
