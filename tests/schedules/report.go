package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"quorate/tests/schedules/check"
	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

// outcome is one schedule with its three runs.
type outcome struct {
	seed                   uint64
	schedule               schedule.Schedule
	directory              string
	etcd, fenced, unfenced record.Run
}

func (o outcome) runs() []record.Run   { return []record.Run{o.etcd, o.fenced, o.unfenced} }
func (o outcome) timelinePath() string { return filepath.Join(o.directory, "timeline.txt") }

func (o outcome) violations() (lines []string) {
	for _, run := range []record.Run{o.fenced, o.unfenced} {
		for _, violation := range check.Compare(o.schedule, o.etcd, run) {
			lines = append(lines, fmt.Sprintf("  FAIL %s, %s: %s\n", run.Setup, violation.Rule, violation.Detail))
		}
	}
	return lines
}

func (o outcome) String() string {
	text := fmt.Sprintf("seed %d: %v\n", o.seed, o.schedule)
	for _, run := range o.runs() {
		if run.Invalid != "" {
			continue
		}
		figures := check.Measure(run)
		text += fmt.Sprintf("  %-8s gap %5.2f s", run.Setup, figures.Gap.Seconds())
		if figures.Takeover > 0 {
			text += fmt.Sprintf(", takeover %.2f s", figures.Takeover.Seconds())
		}
		if ended := endedSessions(run); ended != nil {
			text += fmt.Sprintf(", ended %v", ended)
		}
		if figures.Overlaps+figures.LateWrites > 0 {
			text += fmt.Sprintf(", %d overlapping ticks, %d late writes", figures.Overlaps, figures.LateWrites)
		}
		if run.Unsettled != "" {
			text += ", not recovered"
		}
		if run.Lag > check.ResumeBound {
			text += fmt.Sprintf(", machine lag %d ms", run.Lag.Milliseconds())
		}
		text += "\n"
	}
	return text + strings.Join(o.violations(), "")
}

func (o outcome) timeline() string {
	text := o.String()
	for _, run := range o.runs() {
		text += fmt.Sprintf("\n== %s\n%s", run.Setup, run.Timeline())
	}
	return text
}

func endedSessions(run record.Run) (ended []schedule.Role) {
	for _, role := range schedule.Clients {
		if !check.Survived(run, role) {
			ended = append(ended, role)
		}
	}
	return ended
}

type summary struct {
	mutex  sync.Mutex
	passed int
	failed []string
	// The figures below leave out seeds with an invalid run.
	setups [3]totals
	// These are of the fenced setup.
	takeovers, afterPause, afterSigcont []time.Duration
}

type totals struct {
	setup                          record.Setup
	gaps                           time.Duration
	ended, overlapping, lateWrites int
}

// add prints the outcome and counts it.
func (s *summary) add(o outcome) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	fmt.Print(o)
	if o.violations() == nil {
		s.passed++
	} else {
		s.failed = append(s.failed, fmt.Sprint(o.seed))
		fmt.Println("  see", o.timelinePath())
	}
	if slices.ContainsFunc(o.runs(), func(run record.Run) bool { return run.Invalid != "" }) {
		return
	}
	for i, run := range o.runs() {
		figures, total := check.Measure(run), &s.setups[i]
		total.setup = run.Setup
		total.gaps += figures.Gap
		total.ended += len(endedSessions(run))
		total.overlapping += min(figures.Overlaps, 1)
		total.lateWrites += figures.LateWrites
	}
	fenced := check.Measure(o.fenced)
	if check.NeedsTakeover(o.schedule) && fenced.Takeover > 0 {
		s.takeovers = append(s.takeovers, fenced.Takeover)
	}
	for resume, length := range fenced.Exceptions {
		if resume.Text == string(schedule.Sigcont) {
			s.afterSigcont = append(s.afterSigcont, length)
		} else {
			s.afterPause = append(s.afterPause, length)
		}
	}
}

// print returns an error if a seed failed.
func (s *summary) print() error {
	fmt.Println()
	for _, total := range s.setups {
		if total.setup == "" {
			continue
		}
		fmt.Printf("%-8s sum of longest gaps %.0f s, ended sessions %d, schedules with an overlap %d, late writes %d\n",
			total.setup, total.gaps.Seconds(), total.ended, total.overlapping, total.lateWrites)
	}
	line := func(name string, times []time.Duration) {
		fmt.Printf("fenced   %s: %d, longest %v\n", name, len(times), slices.Max(append(times, 0)).Round(100*time.Microsecond))
	}
	line("takeovers when only the active coordinator failed", s.takeovers)
	line("allowed overlaps after a host resumed", s.afterPause)
	line("allowed overlaps after a foreign SIGCONT", s.afterSigcont)
	fmt.Printf("%d passed, %d failed\n", s.passed, len(s.failed))
	if s.failed != nil {
		return fmt.Errorf("failed seeds: %s", strings.Join(s.failed, ","))
	}
	return nil
}
