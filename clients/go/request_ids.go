package quorate

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
)

const requestIDHeader = "quorate-request-id"

// isBuiltIn reports whether Quorate itself serves the method. Those store no response under a slot.
func isBuiltIn(method string) bool {
	packages := []string{"/quorate.v1.", "/etcdserverpb.", "/v3lockpb.", "/v3electionpb."}
	return slices.ContainsFunc(packages, func(prefix string) bool { return strings.HasPrefix(method, prefix) })
}

// A slot has one call in flight. The server stores the last response of each slot.
type slot struct {
	name     [16]byte
	sequence uint64
}

func (s slot) String() string {
	return fmt.Sprintf("%x-%d", s.name, s.sequence)
}

type slots struct {
	mu   sync.Mutex
	free []slot
}

func (s *slots) take() (taken slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := len(s.free) - 1; last >= 0 {
		taken, s.free = s.free[last], s.free[:last]
	} else {
		rand.Read(taken.name[:])
	}
	taken.sequence++
	return taken
}

func (s *slots) release(taken slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free = append(s.free, taken)
}
