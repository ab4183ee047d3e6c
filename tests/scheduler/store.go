package main

import (
	"net"
	"net/rpc"
	"sync"

	"quorate/tests/scheduler/check"
	"quorate/tests/schedules/record"
)

// Store is the external store. It rejects a token below the highest that it has seen for the shard.
type Store struct {
	journal journal
	mutex   sync.Mutex
	highest map[string]uint64
	last    map[string]check.Event
}

type Write struct {
	Run   check.Run
	Token uint64
}

// serveStore listens on the router, which no fault hits, so that a cut-off worker can still write.
func serveStore(journal journal, listener net.Listener) (*Store, error) {
	store := &Store{journal: journal, highest: map[string]uint64{}, last: map[string]check.Event{}}
	err := rpc.Register(store)
	go rpc.Accept(listener)
	return store, err
}

func (s *Store) Write(write Write, _ *struct{}) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	shard, kind := write.Run.Shard, check.Fenced
	if write.Token >= s.highest[shard] {
		s.highest[shard], kind = write.Token, check.Stored
	}
	s.last[shard] = check.Event{At: record.Now(), Kind: kind, Run: write.Run}
	s.journal.add(s.last[shard])
	return nil
}

func (s *Store) lastWrite(shard string) check.Event {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.last[shard]
}
