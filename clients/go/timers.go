package quorate

import "time"

// The timers that all clients share. The table in docs/internals/client-protocol.md explains them.
const (
	probeAfter      = 250 * time.Millisecond
	probePauseMax   = 5 * time.Second
	silence         = 500 * time.Millisecond
	oneWayLimit     = 3 * time.Second
	witnessInterval = time.Second
	backoffMin      = 500 * time.Millisecond
	backoffMax      = 5 * time.Second
	backoffReset    = 30 * time.Second
	trialPause      = 250 * time.Millisecond
	stall           = 500 * time.Millisecond
	stallRepeated   = 10 * time.Second
	returnInterval  = 5 * time.Second
	drainTimeout    = 10 * time.Second
	reportInterval  = 5 * time.Second
	reportTimeout   = 12 * time.Second
	redialMin       = 20 * time.Millisecond
	redial          = time.Second
	redialMax       = 5 * time.Second
	redialHidden    = time.Minute
	timerSlack      = 100 * time.Millisecond
	seedWait        = time.Second
	openTimeout     = 12 * time.Second
	tokenFirst      = time.Second
	tokenRetry      = 10 * time.Second
	passwordPoll    = 2 * time.Second
	loginPauseMin   = time.Second
	loginPauseMax   = 30 * time.Second
	reopenMax       = 500 * time.Millisecond
)

// These divide a session's TTL.
const (
	keepaliveDivisor     = 6
	streamSilenceDivisor = 3
	resumeMaxDivisor     = 3
)
