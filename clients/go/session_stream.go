package quorate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"quorate/clients/go/internal/wire"
)

// The keepalives that may await their responses: those of ten TTLs.
const keepalivesMax = 64

const runReportsPerBatch = 512

// A sessionStream is one call of JoinPool.
type sessionStream struct {
	*session
	route *route
	// The send time of each open or keep_alive that awaits its response.
	pending chan time.Time
	// Runs while a response is due.
	overdue *time.Timer
	// The last message, or when a response became due after that.
	quietSince instant
	isOpen     bool
	// Whether the leader has shown that it knows batches.
	mayBatch atomic.Bool
	// Has a signal from the leader's item_reports_wanted until the sender has seen it.
	itemReportsWanted chan struct{}
	// Set when the stream has failed.
	trailer metadata.MD
}

// run returns nil if the session has ended.
func (s *sessionStream) run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	late := make(chan struct{}, 1)
	s.pending = make(chan time.Time, keepalivesMax)
	s.itemReportsWanted = make(chan struct{}, 1)
	s.overdue = time.AfterFunc(s.renewalLate(s.isOpen), func() {
		s.conn.topology.reportOverdue()
		notify(late)
	})
	defer s.overdue.Stop()
	s.expectRenewal()
	tasks.Go(func() {
		if s.waitUntilLost(ctx, late) {
			s.allowFor(s.silenceLimit())
			cancel()
		}
	})
	due := time.NewTimer(s.keepalive())
	stream, err := s.open(ctx)
	if err != nil {
		return err
	}
	var offer *wire.RunOrder
	for {
		response := &wire.JoinPoolResponse{}
		if err := stream.RecvMsg(response); err != nil {
			s.trailer = stream.Trailer()
			return err
		}
		s.route.link.heardAt.setNow()
		// A kept_alive can wait behind thousands of orders, so every message counts.
		s.quietSince.setNow()
		switch why := response.Closed.GetWhy(); {
		case why == wire.SessionClosed_WHY_CLOSED || why == wire.SessionClosed_WHY_FENCED:
			return nil
		case response.Closed != nil:
			s.conn.topology.redirect(response.Closed.Leader)
		case response.Opened != nil:
			s.isOpen = true
			s.opened.Store(response.Opened)
			s.renewed(response.Opened.ResumeWithinMs)
			if confirmation := s.runs.reportAll(offer); confirmation != nil {
				// RecvMsg returns the error of a failed send.
				_ = stream.SendMsg(&wire.JoinPoolRequest{Report: confirmation})
			}
			s.connected.Store(true)
			defer s.connected.Store(false)
			tasks.Go(func() { s.send(ctx, stream, due) })
		case response.KeptAlive != nil:
			s.renewed(response.KeptAlive.ResumeWithinMs)
		case response.ItemReportsWanted != nil:
			notify(s.itemReportsWanted)
		case !s.isOpen:
			offer = response.Order
		case response.Order != nil:
			s.runs.obey(response.Order)
		case response.Orders != nil:
			s.mayBatch.Store(true)
			for _, order := range response.Orders.Orders {
				s.runs.obey(order)
			}
		case response.Drained != nil:
			// An operator's drain does not count: it can be undone.
			select {
			case <-s.drain:
				notify(s.drained)
			default:
			}
		}
	}
}

func (s *sessionStream) open(ctx context.Context) (grpc.ClientStream, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "quorate-process", processID, "quorate-digest", "1", "quorate-reports-and-values", "1")
	if !s.AllowOverlap {
		ctx = metadata.AppendToOutgoingContext(ctx, "quorate-deadline", "1")
	}
	if s.prepares {
		ctx = metadata.AppendToOutgoingContext(ctx, "quorate-prepares", "1", "quorate-reports-takeover", "1")
	}
	if s.Zone != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "quorate-zone-bin", s.Zone)
	}
	for key, value := range s.Labels {
		ctx = metadata.AppendToOutgoingContext(ctx, "quorate-label-bin", key+"="+value)
	}
	desc := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := s.route.conn.NewStream(ctx, desc, "/quorate.v1.Pools/JoinPool")
	if err != nil {
		return nil, err
	}
	// RecvMsg returns the error of a failed send.
	_ = stream.SendMsg(&wire.JoinPoolRequest{Open: &wire.OpenPoolSession{
		Pool: s.Pool, Name: s.Name, TtlMs: uint64(s.TTL.Milliseconds()), Address: s.Address,
		Capacity: s.Capacity, SessionId: s.opened.Load().GetSessionId(), Epoch: s.opened.Load().GetEpoch(),
		TakesBatches: true,
	}})
	return stream, nil
}

func (s *sessionStream) expectRenewal() {
	if len(s.pending) == 0 {
		s.quietSince.setNow()
	}
	if s.pending <- time.Now(); len(s.pending) == 1 {
		s.overdue.Reset(s.renewalLate(s.isOpen))
	}
}

func (s *sessionStream) renewed(resumeWithinMs uint64) {
	if len(s.pending) == 0 {
		return
	}
	sentAt := <-s.pending
	s.allowFor(time.Since(sentAt))
	if s.overdue.Stop(); len(s.pending) > 0 {
		s.overdue.Reset(s.renewalLate(s.isOpen))
	}
	deadline := sentAt.Add(s.TTL * 2 / 3)
	s.runs.renewalDueAt.set(sentAt.Add(s.keepalive()))
	if !s.AllowOverlap {
		s.runs.extend(deadline)
	}
	// A slow renewal shows an overload, which haste would only add to.
	if time.Since(sentAt) < s.keepalive() {
		s.conn.topology.pace.deadlines.Store(s.session, deadline)
		s.runs.onTimelyRenewal()
	}
	s.warning.Reset(s.keepalive() + warningInterval)
	s.lastError.Store("")
	s.resumeWithin = time.Duration(resumeWithinMs) * time.Millisecond
}

// waitUntilLost returns true when the stream is silent, although the connection for the next one is not.
func (s *sessionStream) waitUntilLost(ctx context.Context, late <-chan struct{}) bool {
	for {
		select {
		case <-late:
		case <-ctx.Done():
			return false
		}
		for len(s.pending) > 0 && ctx.Err() == nil {
			since := s.quietSince.get()
			sleepPatiently(ctx, s.silenceLimit()-time.Since(since))
			if ctx.Err() != nil || s.quietSince.get().After(since) || len(s.pending) == 0 {
				continue
			}
			if next, _ := s.conn.topology.currentRoute(); next != nil && next.link.heardAt.get().After(since) {
				return true
			}
			s.quietSince.setNow()
			s.conn.topology.reportOverdue()
		}
	}
}

// nextReports returns nil if every change has been reported.
func (s *sessionStream) nextReports() *wire.JoinPoolRequest {
	reports := []*wire.RunReport{s.runs.nextReport()}
	if reports[0] == nil {
		return nil
	} else if !s.mayBatch.Load() {
		return &wire.JoinPoolRequest{Report: reports[0]}
	}
	for len(reports) < runReportsPerBatch {
		report := s.runs.nextReport()
		if report == nil {
			break
		}
		reports = append(reports, report)
	}
	return &wire.JoinPoolRequest{Reports: &wire.RunReports{Reports: reports}}
}

func (s *sessionStream) send(ctx context.Context, stream grpc.ClientStream, due *time.Timer) {
	// Nil while the leader permits no batch.
	var hasDue <-chan struct{}
	for drain := s.drain; ; {
		request := &wire.JoinPoolRequest{}
		select {
		case <-ctx.Done():
			return
		case <-due.C:
			due.Reset(s.keepalive())
			if len(s.pending) == cap(s.pending) {
				continue
			}
			s.expectRenewal()
			request.KeepAlive = &wire.Empty{}
		case <-drain:
			request.Drain, drain = &wire.Empty{}, nil
		case <-s.close:
			// A close releases every run, so only the handlers' last reports must precede it.
			for report := s.runs.nextReport(); report != nil; report = s.runs.nextReport() {
				if report.ItemReport != nil && stream.SendMsg(&wire.JoinPoolRequest{Report: report}) != nil {
					return
				}
			}
			request.Close = &wire.Empty{}
		case <-s.runs.changed:
			if request = s.nextReports(); request == nil {
				continue
			}
		case <-s.itemReportsWanted:
			hasDue = s.runs.hasDue
			continue
		case <-hasDue:
			if request.ItemReports = s.runs.nextItemReports(); request.ItemReports == nil {
				continue
			}
			hasDue = nil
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
