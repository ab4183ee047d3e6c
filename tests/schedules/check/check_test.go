package check

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

const (
	ms  = time.Millisecond
	end = 20000
)

var (
	active  = record.Process{Host: "active"}
	standby = record.Process{Host: "standby"}
	worker  = record.Process{Host: "worker1"}
)

type change func(*record.Run)

// build starts from a healthy run whose first fault is at time 0. All times are in milliseconds.
func build(setup record.Setup, changes ...change) record.Run {
	run := record.Run{Setup: setup, End: end * ms, Active: &active, Sessions: []record.Process{active, standby, worker}}
	event(-1000, active, record.Won, 1)(&run)
	writes(0, active, 1)(&run)
	for _, apply := range changes {
		apply(&run)
	}
	slices.SortStableFunc(run.Events, func(a, b record.Event) int { return cmp.Compare(a.At, b.At) })
	return run
}

func event(at time.Duration, process record.Process, kind record.Kind, epoch int64) change {
	return func(run *record.Run) {
		run.Events = append(run.Events, record.Event{At: at * ms, Process: process, Kind: kind, Epoch: epoch})
	}
}

func writes(from time.Duration, process record.Process, epoch int64) change {
	return func(run *record.Run) {
		for at := from; at < end; at += 100 {
			event(at, process, record.Wrote, epoch)(run)
		}
	}
}

func gap(from, to time.Duration) change {
	return func(run *record.Run) {
		run.Events = slices.DeleteFunc(run.Events, func(e record.Event) bool { return e.At > from*ms && e.At < to*ms })
	}
}

func takeover(at time.Duration) change {
	return func(run *record.Run) {
		event(at, standby, record.Won, 2)(run)
		writes(at, standby, 2)(run)
		run.Active = &standby
	}
}

func oldTick(at time.Duration) change { return event(at, active, record.Tick, 1) }
func restarted(run *record.Run)       { activeRestarted(run); run.Sessions[1].Generation = 1 }
func activeRestarted(run *record.Run) { run.Sessions[0].Generation = 1; run.Active = &run.Sessions[0] }
func workerRestarted(run *record.Run) { run.Sessions[2].Generation = 1 }
func invalid(run *record.Run)         { run.Invalid = "the rules hit no packet" }
func lateWrite(run *record.Run)       { run.Commits = []record.Commit{{Epoch: 1}, {Epoch: 2}, {Epoch: 1}} }

func deposedWrite(run *record.Run) {
	run.Events = append(run.Events, record.Event{At: 2000 * ms, Process: active, Kind: record.Wrote, Epoch: 1, Revision: 7})
	run.Commits = []record.Commit{{Revision: 7, Epoch: 1, Deposed: true}}
}

func TestCompare(t *testing.T) {
	type changes = []change
	resumed := event(9000, active, record.Resumed, 0)
	ofActive := func(kind schedule.Kind, length time.Duration, peers ...schedule.Role) schedule.Fault {
		return schedule.Fault{Kind: kind, Targets: []schedule.Role{schedule.Active}, Peers: peers, Length: length * ms}
	}
	for name, c := range map[string]struct {
		fault      schedule.Fault
		etcd, ours changes
		// both is the rule that both setups break, and fenced the one that only the fenced setup does.
		both, fenced string
	}{
		"healthy":                      {},
		"standby survives":             {ours: changes{activeRestarted}},
		"both restarted":               {ours: changes{restarted}, both: "active"},
		"no coordinator":               {ours: changes{func(r *record.Run) { r.Active = nil }}, both: "active"},
		"restarted on etcd too":        {etcd: changes{restarted}, ours: changes{restarted}},
		"session ended":                {ours: changes{workerRestarted}, both: "session"},
		"session ended on etcd too":    {etcd: changes{workerRestarted}, ours: changes{workerRestarted}},
		"gap at the limit":             {etcd: changes{gap(0, 4000)}, ours: changes{gap(0, 6000)}},
		"gap over the limit":           {etcd: changes{gap(0, 4000)}, ours: changes{gap(0, 6100)}, both: "gap"},
		"write without the role":       {ours: changes{gap(0, 4000), deposedWrite}, both: "gap"},
		"writes never return":          {ours: changes{gap(1000, end)}, both: "gap"},
		"only the replaced one writes": {ours: changes{event(1000, standby, record.Won, 2)}, both: "gap"},
		"tick before the takeover":     {ours: changes{takeover(3000), oldTick(2999)}},
		"tick after the takeover":      {ours: changes{takeover(3000), oldTick(3001)}, fenced: "overlap"},
		"tick just after a resume":     {ours: changes{takeover(3000), resumed, oldTick(9100)}},
		"tick long after a resume":     {ours: changes{takeover(3000), resumed, oldTick(9101)}, fenced: "overlap"},
		"tick before a resume":         {ours: changes{takeover(3000), resumed, oldTick(8999)}, fenced: "overlap"},
		"resume of another host":       {ours: changes{takeover(3000), event(9000, worker, record.Resumed, 0), oldTick(9001)}, fenced: "overlap"},
		"late write":                   {etcd: changes{lateWrite}, ours: changes{lateWrite}, fenced: "late-write"},
		"takeover at the limit":        {fault: ofActive(schedule.Kill, 10000), ours: changes{takeover(5000)}},
		"late takeover":                {fault: ofActive(schedule.Kill, 10000), ours: changes{takeover(5100)}, fenced: "takeover"},
		"long pause":                   {fault: ofActive(schedule.Pause, 5000), fenced: "takeover"},
		"short pause":                  {fault: ofActive(schedule.Pause, 4900)},
		"cut off from all replicas":    {fault: ofActive(schedule.Partition, 9000, schedule.Replicas...), fenced: "takeover"},
		"cut off from one replica":     {fault: ofActive(schedule.Partition, 9000, schedule.Leader)},
		"not recovered":                {ours: changes{func(r *record.Run) { r.Unsettled = "no leader" }}, both: "recovery"},
		"crashed replica":              {ours: changes{event(1, record.Process{Host: "replica1"}, record.Crashed, 0)}, both: "recovery"},
		"invalid on etcd":              {etcd: changes{invalid}, both: "invalid"},
		"invalid on Quorate":           {ours: changes{invalid}, both: "invalid"},
	} {
		t.Run(name, func(t *testing.T) {
			s := schedule.Schedule{Faults: []schedule.Fault{c.fault}}
			for setup, want := range map[record.Setup]string{record.Unfenced: c.both, record.Fenced: c.both + c.fenced} {
				got := ""
				for _, violation := range Compare(s, build(record.Etcd, c.etcd...), build(setup, c.ours...)) {
					got += violation.Rule
				}
				if got != want {
					t.Errorf("%s breaks %q, want %q", setup, got, want)
				}
			}
		})
	}
}

func TestAnExceptionIsCountedOncePerResume(t *testing.T) {
	figures := Measure(build(record.Fenced, takeover(3000), event(9000, active, record.Resumed, 0), oldTick(9001), oldTick(9011)))
	resume := record.Event{At: 9000 * ms, Process: active, Kind: record.Resumed}
	if len(figures.Exceptions) != 1 || figures.Exceptions[resume] != 11*ms {
		t.Errorf("exceptions: %v", figures.Exceptions)
	}
}
