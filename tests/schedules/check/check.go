// Package check compares a run on Quorate with the run of the same schedule on etcd.
package check

import (
	"fmt"
	"slices"
	"time"

	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

const (
	gapAllowance  = 2 * time.Second
	takeoverLimit = schedule.FenceTTL + 2*time.Second
)

type Violation struct{ Rule, Detail string }

// Compare returns the rules that our run breaks. A run that did not follow its schedule never passes.
func Compare(s schedule.Schedule, etcd, ours record.Run) (violations []Violation) {
	fail := func(rule, format string, args ...any) {
		violations = append(violations, Violation{rule, fmt.Sprintf(format, args...)})
	}
	for _, run := range []record.Run{etcd, ours} {
		if run.Invalid != "" {
			fail("invalid", "the %s run: %s", run.Setup, run.Invalid)
		}
	}
	if violations != nil {
		return violations
	}

	reference, figures := Measure(etcd), Measure(ours)
	if keptActive(etcd) && !keptActive(ours) {
		fail("active", "etcd kept an active coordinator without a restart")
	}
	for _, worker := range schedule.Workers {
		if Survived(etcd, worker) && !Survived(ours, worker) {
			fail("session", "%s lost a session that etcd kept", worker)
		}
	}
	if figures.Gap > reference.Gap+gapAllowance {
		fail("gap", "no write for %.2f s, against %.2f s on etcd", figures.Gap.Seconds(), reference.Gap.Seconds())
	}
	if ours.Unsettled != "" {
		fail("recovery", "%s", ours.Unsettled)
	}
	for _, event := range ours.Events {
		if event.Kind == record.Crashed {
			fail("recovery", "%s crashed: %s", event.Host, event.Text)
		}
	}
	if ours.Setup != record.Fenced {
		return violations
	}

	if figures.Overlaps > 0 {
		fail("overlap", "a replaced coordinator ran for %d ticks", figures.Overlaps)
	}
	if figures.LateWrites > 0 {
		fail("late-write", "%d writes of a replaced coordinator committed", figures.LateWrites)
	}
	if NeedsTakeover(s) && (figures.Takeover == 0 || figures.Takeover > takeoverLimit) {
		fail("takeover", "the standby did not have the role within %v", takeoverLimit)
	}
	return violations
}

// The survivor need not have the role, because a restarted candidate can win the race for it.
func keptActive(run record.Run) bool {
	return run.Active != nil && slices.ContainsFunc(schedule.Candidates, func(role schedule.Role) bool { return Survived(run, role) })
}

// Survived reports whether the client still has its first session at the end.
func Survived(run record.Run, client schedule.Role) bool {
	return slices.Contains(run.Sessions, record.Process{Host: string(client)})
}

// NeedsTakeover reports whether only the active coordinator fails, and is not back before the standby must have the role.
func NeedsTakeover(s schedule.Schedule) bool {
	for _, fault := range s.Faults {
		if !slices.Equal(fault.Targets, []schedule.Role{schedule.Active}) {
			return false
		}
	}
	first := s.Faults[0]
	cutOff := first.Kind == schedule.Partition && slices.Equal(first.Peers, schedule.Replicas)
	paused := first.Kind == schedule.Pause || first.Kind == schedule.PauseProgram
	return first.Kind.EndsProcess() || (cutOff || paused) && first.Length >= takeoverLimit
}
