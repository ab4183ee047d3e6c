package quorate

import (
	"sync"
	"time"
)

// A pace shortens the waits of a path search as a worker's deadline nears. After lost packets TCP resends too late, so
// only a new connection can renew the session in time.
type pace struct {
	// From *session to time.Time.
	deadlines sync.Map
}

// limit allows half of the time until the next deadline. After a deadline, haste saves no item.
func (p *pace) limit(wait time.Duration) time.Duration {
	for _, deadline := range p.deadlines.Range {
		if left := time.Until(deadline.(time.Time)); left > 0 {
			wait = min(wait, left/2)
		}
	}
	return wait
}

func (p *pace) hasDeadline() bool {
	return p.limit(forever) < forever
}
