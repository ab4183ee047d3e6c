package quorate

import "sync/atomic"

// Monitor shows the state of one [Worker]. Its zero value is ready for use, and it is safe for concurrent use.
type Monitor struct {
	session atomic.Pointer[session]
}

// WorkerState is what a health probe needs to know about a worker.
type WorkerState struct {
	// Connected is set while the worker has a session and a stream to the leader. A restart does not help a worker that
	// lacks them.
	Connected bool
	// Running is the number of items that the worker runs or is stopping.
	Running int
	// Stuck has the keys of the handlers that still run although they were cancelled StopTimeout ago, or else 30 s.
	Stuck []string
}

// State returns the worker's current state.
func (m *Monitor) State() WorkerState {
	s := m.session.Load()
	if s == nil {
		return WorkerState{}
	}
	s.runs.mu.Lock()
	defer s.runs.mu.Unlock()
	return WorkerState{Connected: s.connected.Load(), Running: s.runs.running, Stuck: s.runs.stuckKeys()}
}
