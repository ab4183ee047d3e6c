package run

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"quorate/tests/schedules/record"
)

// events is the harness' view of the journal.
type events struct {
	journal *record.Journal
	mutex   sync.Mutex
	seen    []record.Event
	lag     time.Duration
}

// latest returns the time of the process' last event of this kind, or zero.
func (e *events) latest(kind record.Kind, process record.Process) time.Duration {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	e.seen = append(e.seen, e.journal.ReadNew()...)
	for _, event := range slices.Backward(e.seen) {
		if event.Kind == kind && event.Process == process {
			return event.At
		}
	}
	return 0
}

// reported requires an event of this kind from the first process of each node.
func (e *events) reported(kind record.Kind, nodes ...*node) error {
	for _, n := range nodes {
		if e.latest(kind, record.Process{Host: n.Name}) == 0 {
			return fmt.Errorf("%s has not reported %q", n.Name, kind)
		}
	}
	return nil
}

func (e *events) note(host, format string, args ...any) {
	e.journal.Add(record.Event{Host: host, Kind: record.Note, Text: fmt.Sprintf(format, args...)})
}

func (e *events) monitorLag() {
	for {
		due := record.Now() + pollInterval
		time.Sleep(pollInterval)
		lag := record.Now() - due
		if lag > pollInterval {
			e.note("", "the machine delayed the harness by %v", lag.Round(time.Millisecond))
		}
		e.mutex.Lock()
		e.lag = max(e.lag, lag)
		e.mutex.Unlock()
	}
}

func (e *events) finish(run *record.Run) {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	run.End, run.Lag, run.Events = record.Now(), e.lag, append(e.seen, e.journal.ReadNew()...)
	slices.SortStableFunc(run.Events, func(a, b record.Event) int { return cmp.Compare(a.At, b.At) })
}
