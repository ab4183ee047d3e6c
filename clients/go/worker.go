package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// If the leader does not confirm a close within this time, the session is left to expire.
const closeTimeout = 3 * time.Second

// ErrStopTimeout means that handlers still run, although they were cancelled. End the process to stop them.
var ErrStopTimeout = errors.New("handlers did not stop in time")

// Worker describes a worker of a pool.
type Worker struct {
	Pool string
	// Name is unique in the pool: a worker fences its predecessor of the same name.
	Name string
	// AllowOverlap lets the handlers run on while the session is not renewed, as in an outage of the cluster, and lets the
	// items move soon after a crash. An item can then run on two workers for any length of time, so check its token at each
	// write. By default, the items of a lost worker move only after the whole TTL.
	AllowOverlap bool
	// TTL is how long the session lasts without a renewal: 1 s to 24 h, and 10 s by default. The worker cancels all
	// handlers after two thirds of it, and so before their items can move.
	TTL time.Duration
	// Capacity is this worker's share of the weight, relative to other workers. The default is 1.
	Capacity uint64
	// Address is the HOST:PORT of the worker's own service, if any. It is listed with its items.
	Address string
	// DrainTimeout is how long Run hands items over gradually once its context has ended. Zero stops them all at once.
	DrainTimeout time.Duration
	// Logger defaults to slog.Default().
	Logger *slog.Logger
	// StopTimeout is how long a handler may take to return once its context has ended. After that, Run returns
	// [ErrStopTimeout] if the worker has lost the item or is leaving. The item is never reported as stopped. Zero means
	// 30 s for a lost item, and no limit for a worker that leaves.
	StopTimeout time.Duration
	// Monitor, if set, shows this worker's state.
	Monitor *Monitor
	// Zone is the worker's failure domain, in at most 63 visible ASCII characters. Standbys avoid their owner's zone.
	Zone string
	// Labels describe the worker to the program that sets targets, for example "kind": "gpu". A worker may have 32. A key
	// and its value have at most 199 visible ASCII characters together, none of them "=".
	Labels map[string]string

	prepares bool
	// The last session's limit on handlers, or 0.
	limit int
}

// Run calls the handler in a goroutine for each item that the worker is given. It survives failovers, and opens a new
// session if it is fenced. When the context ends, it leaves the pool and returns nil. It returns an error only if no retry
// can help. Every handler has returned by then, unless the error is [ErrStopTimeout].
func (w Worker) Run(ctx context.Context, conn *Conn, handler Handler) error {
	w.TTL = cmp.Or(w.TTL, 10*time.Second)
	if w.TTL < time.Second || w.TTL > 24*time.Hour {
		return fmt.Errorf("the TTL must be between 1s and 24h, not %v", w.TTL)
	}
	if w.StopTimeout < 0 {
		return fmt.Errorf("the stop timeout must not be negative, but is %v", w.StopTimeout)
	}
	w.Logger = cmp.Or(w.Logger, slog.Default()).With("pool", w.Pool, "worker", w.Name)
	for ctx.Err() == nil {
		if err := w.runSession(ctx, conn, handler); err != nil || ctx.Err() != nil {
			return err
		}
		sleep(ctx, time.Second, nil)
	}
	return nil
}

func (w *Worker) runSession(ctx context.Context, conn *Conn, handler Handler) (err error) {
	// The session must be renewed while the handlers stop.
	alive, end := context.WithCancel(context.WithoutCancel(ctx))
	s := &session{
		Worker:  *w,
		conn:    conn,
		runs:    newRunTable(alive, handler, *w),
		drain:   ctx.Done(),
		drained: make(chan struct{}, 1),
		close:   make(chan struct{}),
	}
	if w.Monitor != nil {
		w.Monitor.session.Store(s)
	}
	ended := make(chan struct{})
	go func() {
		err = s.keep(alive)
		if err == nil && alive.Err() == nil && ctx.Err() == nil {
			w.Logger.Warn("the session expired, or another worker has this name; stopping all items")
		}
		end()
		s.runs.giveUpOnStuck()
		close(ended)
	}()
	select {
	case <-s.runs.ctx.Done():
	case <-ctx.Done():
		if s.opened.Load() != nil {
			sleep(s.runs.ctx, w.DrainTimeout, s.drained)
			// A close would release the items of stuck handlers too.
			if s.runs.stopAll() == nil {
				close(s.close)
				sleep(alive, closeTimeout, nil)
			}
		}
	}
	// The handlers end first, because their items move once the session does.
	stuck := s.runs.stopAll()
	end()
	<-ended
	w.limit = s.runs.currentLimit()
	if stuck != nil {
		return errors.Join(err, stuck)
	}
	return err
}
