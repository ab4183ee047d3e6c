package check

import (
	"math"
	"time"
)

// ends returns the event that ended each run. A run that still lasts ends at the end of time.
func (h History) ends() map[Run]Event {
	ends := map[Run]Event{}
	for _, event := range h.Events {
		switch event.Kind {
		case Started:
			ends[event.Run] = Event{At: math.MaxInt64}
		case Ended:
			ends[event.Run] = event
		case Killed:
			for run, end := range ends {
				if run.Worker == event.Host && end.Kind == "" {
					ends[run] = event
				}
			}
		}
	}
	return ends
}

func (r *Result) checkOverlaps(h History) {
	ends := h.ends()
	r.Runs = len(ends)
	for old, end := range ends {
		for next := range ends {
			switch {
			case next == old || next.Shard != old.Shard || next.Start < old.Start || next.Start >= end.At:
			case h.frozenThroughout(old.Worker, next.Start, end.At):
				r.FrozenOverlaps++
			default:
				r.add(Overlap, "%v began at %v, %v before %v ended", next, next.Start, end.At-next.Start, old)
			}
		}
	}
}

// frozenThroughout excuses a worker that could not stop. After its thaw it has a third of the TTL, as after any deadline.
// A worker that still works has at least that much of its session left, so no successor may start sooner after the freeze.
func (h History) frozenThroughout(worker string, from, to time.Duration) bool {
	var frozen time.Duration
	for _, event := range h.Events {
		switch {
		case event.Host != worker:
		case event.Kind == Frozen:
			frozen = event.At
		case event.Kind == Thawed && frozen+h.TTL/3 <= from && to <= event.At+h.TTL/3:
			return true
		}
	}
	return false
}

func (r *Result) checkStore(h History) {
	// The newest owner of each shard whose write has reached the store.
	newest := map[string]Run{}
	for _, event := range h.Events {
		if event.Kind != Stored && event.Kind != Fenced {
			continue
		}
		run := event.Run
		stale := run.Start < newest[run.Shard].Start
		if !stale {
			newest[run.Shard] = run
		}
		switch {
		case event.Kind == Stored && stale:
			r.add(StaleWrite, "the store took a write of %v after one of %v", run, newest[run.Shard])
		case event.Kind == Stored:
			r.Stored++
		case stale:
			r.Fenced++
		default:
			r.add(NewestFenced, "the store rejected the newest owner, %v", run)
		}
	}
}
