package check

import "fmt"

type Rule string

const (
	LostJob       Rule = "lost-job"
	AcceptedTwice Rule = "accepted-twice"
	LostClaim     Rule = "lost-claim"
	FailedCall    Rule = "failed-call"
	DeposedLeader Rule = "deposed-leader"
	Overlap       Rule = "overlap"
	StaleWrite    Rule = "stale-write"
	NewestFenced  Rule = "newest-fenced"
)

var Rules = []Rule{LostJob, AcceptedTwice, LostClaim, FailedCall, DeposedLeader, Overlap, StaleWrite, NewestFenced}

type Result struct {
	Violations map[Rule][]string
	// The counts show how much the rules were exercised.
	Jobs, Claims, Leaders, Runs, Promotions, FrozenOverlaps, Stored, Fenced int
}

func Check(h History) Result {
	r := Result{Violations: map[Rule][]string{}, Promotions: len(h.events(Promoted))}
	r.checkJobs(h)
	r.checkClaims(h)
	r.checkLeaders(h)
	r.checkOverlaps(h)
	r.checkStore(h)
	for _, event := range h.events(CallFailed) {
		r.add(FailedCall, "at %v: %s", event.At, event.Error)
	}
	return r
}

func (r *Result) add(rule Rule, format string, arguments ...any) {
	r.Violations[rule] = append(r.Violations[rule], fmt.Sprintf(format, arguments...))
}
