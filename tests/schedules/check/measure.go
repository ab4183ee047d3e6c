package check

import (
	"time"

	"quorate/tests/schedules/record"
)

// ResumeBound is how long a replaced program may run after its host resumes, or after a foreign SIGCONT.
const ResumeBound = 100 * time.Millisecond

type Figures struct {
	// Gap is the longest time without an acknowledged write of the active coordinator, including the time up to the end.
	Gap time.Duration
	// Takeover is the time from the first fault to the first change of the role, or zero.
	Takeover time.Duration
	// Overlaps counts the ticks of replaced programs, apart from the exceptions.
	Overlaps int
	// Exceptions maps each resume after which a replaced program ran to the time for which it did.
	Exceptions map[record.Event]time.Duration
	// LateWrites counts the writes that committed after a successor had created the active key.
	LateWrites int
}

func Measure(run record.Run) Figures {
	figures := Figures{Exceptions: map[record.Event]time.Duration{}}
	resumes := map[string]record.Event{}
	lastWrite := run.Start
	// Whether a write slips in between the end of a session and the program's exit is chance, and restores no service.
	deposed := map[int64]bool{}
	for _, commit := range run.Commits {
		deposed[commit.Revision] = commit.Deposed
	}
	var newest int64
	for _, event := range run.Events {
		switch event.Kind {
		case record.Resumed:
			resumes[event.Host] = event
		case record.Won:
			if event.At > run.Start && figures.Takeover == 0 {
				figures.Takeover = event.At - run.Start
			}
			newest = max(newest, event.Epoch)
		case record.Wrote:
			if event.At > run.Start && event.Epoch == newest && !deposed[event.Revision] {
				figures.Gap = max(figures.Gap, event.At-lastWrite)
				lastWrite = event.At
			}
		case record.Tick:
			if event.Epoch == newest {
				continue
			}
			if resume, ok := resumes[event.Host]; ok && event.At-resume.At <= ResumeBound {
				figures.Exceptions[resume] = event.At - resume.At
			} else {
				figures.Overlaps++
			}
		}
	}
	figures.Gap = max(figures.Gap, run.End-lastWrite)

	newest = 0
	for _, commit := range run.Commits {
		if commit.Epoch < newest {
			figures.LateWrites++
		}
		newest = max(newest, commit.Epoch)
	}
	return figures
}
