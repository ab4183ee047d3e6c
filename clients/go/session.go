package quorate

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

const (
	warningInterval = 5 * time.Second
	// A new leader serves other requests first: for this long, or for half of the window for resumes.
	headStart = 50 * time.Millisecond
)

// processID lets a drain outlast a session, and lets a new leader see that a missing worker has ended.
var processID = strconv.FormatUint(rand.Uint64(), 10)

// session keeps a worker's session across broken streams and leader changes. The rules are those of pool.proto.
type session struct {
	Worker
	conn *Conn
	runs *runTable
	// drain and close are closed to send those requests, on this stream and every later one.
	drain          <-chan struct{}
	drained, close chan struct{}
	opened         atomic.Pointer[wire.SessionOpened]
	connected      atomic.Bool
	leader         atomic.Uint64
	resumeWithinMs atomic.Uint64
	lastError      atomic.Value
	// The silent streams since the last timely kept_alive.
	replacements atomic.Int32
	// Fires while no leader renews the session.
	warning *time.Ticker
}

// An attachment opens one stream after another. A session has two only while it replaces a silent stream.
type attachment struct {
	cancel context.CancelFunc
	done   chan struct{}
	silent chan struct{}
	// A newer attachment exists, so this one ends with its stream.
	isReplaced atomic.Bool
}

func (a *attachment) stop() {
	if a != nil {
		a.cancel()
		<-a.done
	}
}

func (a *attachment) isRunning() bool {
	select {
	case <-a.done:
		return false
	default:
		return true
	}
}

// keep returns nil when the session or the context has ended.
func (s *session) keep(ctx context.Context) error {
	s.warning = time.NewTicker(warningInterval)
	if s.isUrgent() {
		s.conn.topology.beginWait()
		defer s.conn.topology.endWait()
	}
	ended := make(chan error, 1)
	var older, newest *attachment
	defer func() {
		newest.stop()
		older.stop()
		s.conn.topology.pace.deadlines.Delete(s)
	}()
	newest = s.startAttachment(ctx, older, ended)
	for {
		select {
		case <-s.warning.C:
			s.Logger.Warn("no leader renews the session", "error", s.lastError.Load(), "replicas", s.conn.topology.describe())
			continue
		case <-newest.silent:
		case err := <-ended:
			return err
		case <-ctx.Done():
			return nil
		}
		s.replacements.Add(1)
		// Two opens of a new session would fence each other.
		if s.opened.Load() == nil || older != nil && older.isRunning() {
			newest.stop()
		} else {
			older = newest
			older.isReplaced.Store(true)
		}
		newest = s.startAttachment(ctx, older, ended)
	}
}

func (s *session) startAttachment(ctx context.Context, older *attachment, ended chan<- error) *attachment {
	ctx, cancel := context.WithCancel(ctx)
	own := &attachment{cancel: cancel, done: make(chan struct{}), silent: make(chan struct{}, 1)}
	go func() {
		defer close(own.done)
		defer cancel()
		if isFinal, err := s.attach(ctx, own, older); isFinal {
			select {
			case ended <- err:
			default:
			}
		}
	}()
	return own
}

// attach runs an attachment. A final result ends the session.
func (s *session) attach(ctx context.Context, own, older *attachment) (isFinal bool, _ error) {
	call := call{conn: s.conn, ctx: ctx, delayMax: min(reopenMax, s.TTL/keepaliveDivisor)}
	streamEndedAt := time.Now()
	for !own.isReplaced.Load() {
		attempt, err := call.begin()
		if err != nil {
			return ctx.Err() == nil, err
		}
		stream := &sessionStream{session: s, route: attempt.route}
		if node := attempt.route.node; s.leader.Swap(node) != node {
			stream.busyFor = s.pause(attempt.ctx, streamEndedAt)
		}
		err = stream.run(attempt.ctx, own, older)
		attempt.cancel()
		streamEndedAt = time.Now()
		call.followRedirect(stream.trailer)
		if stream.isOpen && time.Since(attempt.began) > redial {
			call.delay = 0
		}
		switch status.Code(err) {
		case codes.OK, codes.InvalidArgument, codes.PermissionDenied, codes.Unimplemented:
			return true, err
		case codes.Unauthenticated:
			if s.conn.config.User == "" {
				return true, err
			}
			call.needsLogin, call.staleToken = true, attempt.token
		}
		s.lastError.Store(err.Error())
		call.backOff(attempt.route, err)
	}
	return false, nil
}

// isUrgent is true if the session has no time to wait until the replicas have notified all their clients of a new leader.
func (s *session) isUrgent() bool {
	return s.TTL/keepaliveDivisor < silence
}

// pause spreads the resumes at a new leader. It returns how long that leader may then still be busy with the others.
func (s *session) pause(ctx context.Context, streamEndedAt time.Time) time.Duration {
	window := min(time.Duration(s.resumeWithinMs.Load())*time.Millisecond, s.TTL/resumeMaxDivisor)
	earliest := min(window/2, headStart)
	pause := earliest + rand.N(window-earliest+1)
	if !s.conn.topology.isHurried() {
		pause = max(pause-time.Since(streamEndedAt), 0)
	}
	if sleep(ctx, pause, nil); s.isUrgent() {
		return 0
	}
	return window - pause
}

// silenceLimit is how long a stream may be silent while a response is due.
func (s *session) silenceLimit() time.Duration {
	limit := s.TTL / streamSilenceDivisor
	// A new session waits for the replicas' disks, and has nothing to lose.
	if s.opened.Load() == nil {
		return openTimeout
	}
	if replacements := s.replacements.Load(); replacements > 0 {
		return jitter(min(limit<<min(replacements, 2), s.TTL))
	}
	return limit
}
