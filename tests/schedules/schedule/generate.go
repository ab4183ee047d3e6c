package schedule

import (
	"math/rand/v2"
	"slices"
	"time"
)

const (
	ms = time.Millisecond
	// If a fault ended closer than this to a session's expiry, the timers of redials and of etcd's expiry scan would decide it.
	expiryMargin = 1500 * ms
)

// Consecutive seeds take these in turn.
var firstKinds = []Kind{Pause, Partition, Kill, Loss, SlowDisk, RefuseDials, Pause, Partition, StallConns, StallLog, Stop, PowerOff, PauseProgram}

var (
	replicaGroups = [][]Role{{Leader}, {Leader}, {Follower1}, {Leader, Follower1}, {Follower1, Follower2}, Replicas, Replicas}
	clientGroups  = [][]Role{{Active}, {Active}, {Active}, {Standby}, {Worker1}, Candidates, Clients}
)

func Generate(seed uint64) Schedule {
	r := rand.New(rand.NewPCG(seed, 0))
	first := draw(r, firstKinds[seed%uint64(len(firstKinds))])
	s := Schedule{Style: pick(r, Watch, Poll)}
	for {
		s.Faults = append([]Fault{first}, following(r, first)...)
		if phases := clearPhases(s.Faults); len(phases) > 0 {
			s.Phase = pick(r, phases...)
			return s
		}
	}
}

// clearPhases lists the phases before the second renewal at which no fault ends near an expiry.
func clearPhases(faults []Fault) (phases []time.Duration) {
	const period = SessionTTL / 3
	for phase := time.Second; phase <= period-500*ms; phase += 100 * ms {
		if !slices.ContainsFunc(faults, func(f Fault) bool {
			start, end := phase+f.Start, phase+f.End()
			// The client sends a renewal up to 500 ms after it is due.
			racesRenewal := start > period-500*ms && start < period+time.Second
			nearExpiry := (end-SessionTTL).Abs() < expiryMargin || (end-start.Truncate(period)-SessionTTL).Abs() < expiryMargin
			return f.Length > 0 && (racesRenewal || nearExpiry)
		}) {
			phases = append(phases, phase)
		}
	}
	return phases
}

func draw(r *rand.Rand, kind Kind) Fault {
	// Half of the draws are short, where the fence's and the elections' timeouts are.
	f := Fault{Kind: kind, Length: between(r, 500*ms, pick(r, 6*time.Second, 20*time.Second))}
	f.Targets = pick(r, slices.Concat(replicaGroups, clientGroups)...)
	switch kind {
	case Pause:
		if r.IntN(10) == 0 {
			f.Targets = All
		}
	case PauseProgram:
		f.Targets = pick(r, clientGroups...)
	case SlowDisk:
		f.Targets, f.SyncDelay = pick(r, replicaGroups...), pick(r, 200*ms, 700*ms, 700*ms, 1500*ms, f.Length)
	case StallLog:
		f.Targets = pick(r, []Role{Follower1}, Replicas, Candidates, Clients, All)
	case RefuseDials:
		f.Targets, f.Peers = pick(r, replicaGroups...), pick(r, Clients, All)
	case Partition, Loss, StallConns:
		f.Peers = pick(r, All, All, Replicas, Clients)
		if intersect(f.Targets, Clients) {
			f.Peers = pick(r, Replicas, Replicas, Replicas, []Role{Leader}, []Role{Follower1, Follower2})
		}
		if kind == Loss {
			f.DropEvery = pick(r, 3, 5, 10)
		}
	}
	if kind.EndsProcess() && intersect(f.Targets, Clients) {
		f.Length = RestartDelay
	}
	return f
}

// following draws what else happens during the first fault.
func following(r *rand.Rand, first Fault) []Fault {
	switch {
	case first.Kind == RefuseDials:
		return []Fault{{Kind: Reconnect, Targets: Clients, Start: 300 * ms}}
	case first.Kind == Partition && slices.Equal(first.Targets, []Role{Active}) && first.Length > 7*time.Second:
		return []Fault{{Kind: Sigcont, Targets: first.Targets, Start: 6 * time.Second}}
	// A stalled log matters only when there is something to log.
	case first.Kind == StallLog || r.IntN(3) == 0:
		for {
			second := draw(r, pick(r, Pause, Kill, Stop, PowerOff, Partition))
			second.Start = between(r, 500*ms, min(first.Length, 4*time.Second))
			if compatible(first, second) {
				return []Fault{second}
			}
		}
	}
	return nil
}

func compatible(first, second Fault) bool {
	switch {
	case first.Kind == StallLog:
		return true
	case intersect(first.Targets, Clients) && intersect(second.Targets, Clients):
		// After any early takeover, a fault of the successor leaves no candidate, where etcd still has the first.
		return false
	case first.Kind == SlowDisk && second.Kind.EndsProcess():
		return true
	default:
		return first.Peers != nil || second.Peers != nil || !intersect(first.Targets, second.Targets)
	}
}

func intersect(a, b []Role) bool {
	return slices.ContainsFunc(a, func(role Role) bool { return slices.Contains(b, role) })
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func between(r *rand.Rand, low, high time.Duration) time.Duration {
	const step = 100 * ms
	return low + step*time.Duration(r.IntN(int((high-low)/step)+1))
}
