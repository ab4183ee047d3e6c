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

const warningInterval = 5 * time.Second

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
	go s.warn(ctx)
	ended := make(chan error, 1)
	var older, newest *attachment
	defer func() {
		newest.stop()
		older.stop()
	}()
	for {
		newest = s.startAttachment(ctx, older, ended)
		select {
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
	for !own.isReplaced.Load() {
		attempt, err := call.begin()
		if err != nil {
			return ctx.Err() == nil, err
		}
		// Workers spread their reconnects, unless that uses up a deadline.
		if node := attempt.route.node; s.leader.Swap(node) != node && !s.Strict {
			within := time.Duration(s.resumeWithinMs.Load()) * time.Millisecond
			sleep(attempt.ctx, jitter(min(within, s.TTL/resumeMaxDivisor)), nil)
		}
		stream := &sessionStream{session: s, route: attempt.route}
		err = stream.run(attempt.ctx, own, older)
		attempt.cancel()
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
