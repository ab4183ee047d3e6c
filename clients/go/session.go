package quorate

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

const (
	warningInterval = 5 * time.Second
	// The keepalives that may await their responses.
	keepalivesMax = 1024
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
	leader         uint64
	resumeWithin   time.Duration
	lastError      atomic.Value
	// Fires while no leader renews the session.
	warning *time.Ticker
}

// keep returns nil when the session or the context has ended.
func (s *session) keep(ctx context.Context) error {
	s.warning = time.NewTicker(warningInterval)
	go s.warn(ctx)
	call := call{conn: s.conn, ctx: ctx}
	for {
		attempt, err := call.begin()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		err = s.attach(attempt)
		attempt.cancel()
		if time.Since(attempt.began) > redialMax {
			call.delay = 0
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

// attach runs one stream. It returns nil if the session has ended.
func (s *session) attach(a *attempt) error {
	var sender sync.WaitGroup
	defer sender.Wait()
	ctx, cancel := context.WithCancelCause(a.ctx)
	defer cancel(nil)
	defer s.connected.Store(false)
	// Workers spread their reconnects, unless that uses up a deadline.
	if s.leader != a.route.node && !s.Strict {
		sleep(ctx, jitter(s.resumeWithin), nil)
	}
	s.leader = a.route.node
	if s.prepares {
		ctx = metadata.AppendToOutgoingContext(ctx, "quorate-prepares", "1", "quorate-reports-takeover", "1")
	}
	if s.Zone != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "quorate-zone-bin", s.Zone)
	}

	// The send time of each open or keep_alive that awaits its response, and of the last that got it.
	pending, renewedAt := make(chan time.Time, keepalivesMax), time.Now()
	pending <- renewedAt
	timeout := s.TTL / 3
	// A new session waits for the replicas' disks, and has nothing to lose.
	if s.opened.Load() == nil {
		timeout = max(timeout, silenceMax)
	}
	late := time.AfterFunc(timeout, func() { cancel(errors.New("the leader does not respond")) })
	defer late.Stop()
	due, overdue := time.NewTimer(s.TTL/6), a.route.expectResponse()
	defer overdue.Stop()
	renewed := func(resumeWithinMs uint64) {
		select {
		case renewedAt = <-pending:
			if overdue.Stop(); len(pending) > 0 {
				overdue.Reset(overdueAfter)
			}
			if s.Strict {
				s.runs.extend(renewedAt.Add(s.TTL * 2 / 3))
			}
			s.warning.Reset(s.TTL/6 + warningInterval)
			s.resumeWithin = time.Duration(resumeWithinMs) * time.Millisecond
		default:
		}
	}

	desc := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := a.route.conn.NewStream(metadata.AppendToOutgoingContext(ctx, "quorate-process", processID), desc, "/quorate.v1.Pools/JoinPool")
	if err != nil {
		return err
	}
	// RecvMsg returns the error of a failed send.
	_ = stream.SendMsg(&wire.JoinPoolRequest{Open: &wire.OpenPoolSession{
		Pool: s.Pool, Name: s.Name, TtlMs: uint64(s.TTL.Milliseconds()), Strict: s.Strict, Address: s.Address,
		Capacity: s.Capacity, SessionId: s.opened.Load().GetSessionId(), Epoch: s.opened.Load().GetEpoch(),
	}})
	for {
		response := &wire.JoinPoolResponse{}
		if err := stream.RecvMsg(response); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		switch why := response.Closed.GetWhy(); {
		case why == wire.SessionClosed_WHY_CLOSED || why == wire.SessionClosed_WHY_FENCED:
			return nil
		case response.Opened != nil:
			s.opened.Store(response.Opened)
			renewed(response.Opened.ResumeWithinMs)
			s.runs.reportAll()
			s.connected.Store(true)
			spawn(&sender, func() { s.send(ctx, stream, due, overdue, pending) })
		case response.KeptAlive != nil:
			renewed(response.KeptAlive.ResumeWithinMs)
		case response.Order != nil:
			s.runs.obey(response.Order)
		case response.Drained != nil:
			// An operator's drain does not count: it can be undone.
			select {
			case <-s.drain:
				notify(s.drained)
			default:
			}
		}
		// A kept_alive can wait behind thousands of orders, so only silence breaks the stream.
		late.Reset(max(time.Until(renewedAt.Add(s.TTL/6)), 0) + s.TTL/3)
	}
}

func (s *session) send(ctx context.Context, stream grpc.ClientStream, due, overdue *time.Timer, pending chan<- time.Time) {
	for drain := s.drain; ; {
		request := &wire.JoinPoolRequest{}
		select {
		case <-ctx.Done():
			return
		case <-due.C:
			due.Reset(s.TTL / 6)
			if len(pending) == cap(pending) {
				continue
			}
			if pending <- time.Now(); len(pending) == 1 {
				overdue.Reset(overdueAfter)
			}
			request.KeepAlive = &wire.Empty{}
		case <-drain:
			request.Drain, drain = &wire.Empty{}, nil
		case <-s.close:
			request.Close = &wire.Empty{}
		case <-s.runs.changed:
			if request.Report = s.runs.nextReport(); request.Report == nil {
				continue
			}
		}
		if stream.SendMsg(request) != nil || request.Close != nil {
			return
		}
		// Two keepalives in a row tell the leader that it has all reports.
		if request.KeepAlive != nil {
			if report := s.runs.nextReport(); report != nil && stream.SendMsg(&wire.JoinPoolRequest{Report: report}) != nil {
				return
			}
		}
	}
}
