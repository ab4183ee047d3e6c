package quorate

import "time"

// The timers that all clients share. The table in docs/internals/client-protocol.md explains them.
const (
	probeAfter    = 250 * time.Millisecond
	patience      = 500 * time.Millisecond
	patienceMax   = 3 * time.Second
	timeout       = 12 * time.Second
	timerSlack    = 100 * time.Millisecond
	redialMin     = 20 * time.Millisecond
	redial        = time.Second
	redialMax     = 5 * time.Second
	idleMax       = 30 * time.Second
	seedWait      = time.Second
	loginPause    = time.Second
	loginPauseMax = 30 * time.Second
)

// These divide a session's TTL.
const (
	keepaliveDivisor     = 6
	streamSilenceDivisor = 3
)
