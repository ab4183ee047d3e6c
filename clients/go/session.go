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
	resumeWithin   time.Duration
	lastError      atomic.Value
	// Twice the time that the last renewal took, or that the last stream was silent for. Under overload it keeps the
	// worker from adding probes and new streams.
	allowance atomic.Int64
	// Fires while no leader renews the session.
	warning *time.Ticker
}

// keep opens one stream after another. It returns nil when the session or the context has ended.
func (s *session) keep(ctx context.Context) error {
	s.warning = time.NewTicker(warningInterval)
	go s.warn(ctx)
	if s.isUrgent() {
		s.conn.topology.beginWait()
		defer s.conn.topology.endWait()
	}
	defer s.conn.topology.pace.deadlines.Delete(s)
	call := call{conn: s.conn, ctx: ctx, delay: headStart / 2, delayMax: min(patience, s.keepalive())}
	for leader, streamEndedAt := uint64(0), time.Now(); ; {
		attempt, err := call.begin()
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		// A session leaves a former detour at once, because only the current route is checked.
		go func() {
			if current, changed := s.conn.topology.currentRoute(); current == attempt.route {
				sleep(attempt.ctx, forever, changed)
			}
			attempt.cancel()
		}()
		stream := &sessionStream{session: s, route: attempt.route}
		if attempt.route.node != leader {
			sleep(attempt.ctx, s.pause(streamEndedAt), nil)
		}
		err = stream.run(attempt.ctx)
		attempt.cancel()
		leader, streamEndedAt = attempt.route.node, time.Now()
		call.followRedirect(stream.trailer)
		if stream.isOpen && time.Since(attempt.began) > redial {
			call.delay = headStart / 2
		}
		switch status.Code(err) {
		case codes.OK, codes.InvalidArgument, codes.PermissionDenied, codes.Unimplemented:
			return err
		case codes.Unauthenticated:
			if s.conn.config.User == "" {
				return err
			}
			call.needsLogin, call.staleToken = true, attempt.token
		}
		s.lastError.Store(err.Error())
		call.backOff(attempt.route, err)
	}
}

func (s *session) warn(ctx context.Context) {
	for {
		select {
		case <-s.warning.C:
			s.Logger.Warn("no leader renews the session", "error", s.lastError.Load(), "replicas", s.conn.topology.describe())
		case <-ctx.Done():
			return
		}
	}
}

func (s *session) keepalive() time.Duration {
	return s.TTL / keepaliveDivisor
}

// isUrgent is true if the session has no time to wait until the replicas have notified all their clients of a new leader.
func (s *session) isUrgent() bool {
	return s.keepalive() < patience
}

// renewalLate is when a response is late. An open gets no allowance, because the last stream's path may have failed.
func (s *session) renewalLate(isKeepalive bool) time.Duration {
	late := max(s.keepalive()/2, probeAfter)
	if isKeepalive {
		return max(late, time.Duration(s.allowance.Load()))
	}
	return late
}

// pause spreads the resumes at a new leader.
func (s *session) pause(streamEndedAt time.Time) time.Duration {
	window := min(s.resumeWithin, s.keepalive())
	earliest := min(window/2, headStart)
	pause := earliest + rand.N(window-earliest+1)
	if s.conn.topology.isHurried() {
		return pause
	}
	return max(pause-time.Since(streamEndedAt), 0)
}

// silenceLimit is how long a stream may be silent while a response is due.
func (s *session) silenceLimit() time.Duration {
	// A new session waits for the replicas' disks, and has nothing to lose.
	if s.opened.Load() == nil {
		return timeout
	}
	return max(s.TTL/streamSilenceDivisor, time.Duration(s.allowance.Load()))
}

func (s *session) allowFor(took time.Duration) {
	s.allowance.Store(int64(min(2*took, s.TTL)))
}
