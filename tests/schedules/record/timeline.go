package record

import (
	"fmt"
	"strings"
	"time"
)

func (p Process) String() string {
	if p.Generation == 0 {
		return p.Host
	}
	return fmt.Sprintf("%s.%d", p.Host, p.Generation)
}

// Timeline lists the events in seconds since the first fault. An unbroken series of ticks, writes or equal notes is one line.
func (r Run) Timeline() string {
	type series struct {
		Event
		last  time.Duration
		count int
	}
	breaks := map[Kind]time.Duration{Tick: 200 * time.Millisecond, Wrote: 500 * time.Millisecond, Note: time.Second}
	var lines []*series
	open := map[Event]*series{}
	for _, event := range r.Events {
		key := event
		key.At, key.Revision = 0, 0
		if open[key] == nil || event.At-open[key].last > breaks[event.Kind] {
			open[key] = &series{Event: event}
			lines = append(lines, open[key])
		}
		open[key].last = event.At
		open[key].count++
	}
	var text strings.Builder
	for _, line := range lines {
		fmt.Fprintf(&text, "%8.3f  %-10s %s", (line.At - r.Start).Seconds(), line.Process, strings.TrimSpace(string(line.Kind)+" "+line.Text))
		if line.count > 1 {
			fmt.Fprintf(&text, " (%d times, until %.3f)", line.count, (line.last - r.Start).Seconds())
		}
		text.WriteByte('\n')
	}
	fmt.Fprintf(&text, "%8.3f  end: role %v, sessions %v\n", (r.End - r.Start).Seconds(), r.Active, r.Sessions)
	return text.String()
}
