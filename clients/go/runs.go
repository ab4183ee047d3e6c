package quorate

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"quorate/clients/go/internal/wire"
)

const (
	// A handler that does not call Loading has this long to fail before its item counts as ready.
	readyAfter    = time.Second
	errorBytesMax = 255
	// Without a stop timeout, a cancelled handler counts as stuck after this time.
	stuckAfter = 30 * time.Second
	// So many handlers may run at once even after a missed deadline.
	limitMin = 16
)

// Handler works on one item until its context ends. The item is released only when the handler has returned. After an
// error or a panic, the leader assigns the item again. A handler that returns nil early keeps its item.
type Handler func(ctx context.Context, item Item) error

// Item is a pool's item that this worker owns.
type Item struct {
	Key     string
	Payload []byte
	Weight  uint64
	// Token is higher than that of every earlier owner of the key. Pass it to whatever the handler writes to.
	Token uint64

	run *run
}

// Loading reports that the handler advances but is not ready. Call it within the first second, then after each step, and
// finally call Ready.
func (i Item) Loading() {
	i.run.whileStarting(func() {
		if time.Since(i.run.loadingAt) >= time.Second {
			i.run.loadingAt = time.Now()
			i.run.set(wire.RunReport_STATE_LOADING)
		}
	})
}

// Ready reports that the item is in service. Without a call of Loading, that happens after a second, unless the
// item comes from [ItemCopy.Ownership].
func (i Item) Ready() {
	i.run.whileStarting(func() { i.run.set(wire.RunReport_STATE_READY) })
}

type runID struct {
	key   string
	token uint64
}

// A run is the work on one item under one token. The table's lock guards it.
type run struct {
	runID
	table      *runTable
	ctx        context.Context
	cancel     context.CancelFunc
	state      wire.RunReport_State
	failure    string
	lastReport []byte
	loadingAt  time.Time
	queued     bool
	ended      chan struct{}

	// The handler's newest report, which is never changed in place, and the run's place in the table's list due.
	itemReport   *wire.ItemReport
	placeInDue   *list.Element
	value        []byte
	valueChanged chan struct{}

	// Only the runs of a worker that prepares have these. While isCopy is set, the token is the copy's id.
	isCopy               bool
	owned, previousEnded chan struct{}
	hasToken             atomic.Bool
}

func (r *run) whileStarting(change func()) {
	// A user's test may make an Item of its own.
	if r == nil {
		return
	}
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	if r.state < wire.RunReport_STATE_READY && r.ctx.Err() == nil {
		change()
	}
}

func (r *run) set(state wire.RunReport_State) {
	r.state = state
	if !r.queued {
		r.queued = true
		r.table.unreported = append(r.table.unreported, r)
	}
	notify(r.table.changed)
}

// runTable holds the runs of one session, and outlives its streams. The rules are those of pool.proto.
type runTable struct {
	ctx          context.Context
	cancel       context.CancelFunc
	handler      Handler
	log          *slog.Logger
	changed      chan struct{}
	hasDue       chan struct{}
	hasDeadline  bool
	prepares     bool
	stopTimeout  time.Duration
	endedOrStuck chan struct{}
	renewalDueAt instant

	mu         sync.Mutex
	runs       map[runID]*run
	unreported []*run
	// The runs whose item reports are due, oldest first. While there is one, hasDue has a signal.
	due list.List
	// The last run of each key, until it ends, if the worker prepares.
	newest map[string]*run
	// The number of runs whose handlers have not ended, and those of them that were cancelled too long ago.
	running int
	stuck   map[*run]struct{}
	// Set while stopAll waits for stuck handlers too.
	waitsForStuck bool
	// A worker that allows an overlap lacks these.
	deadline time.Time
	expiry   *time.Timer
	// Runs that start, or get their tokens, with the next renewal. Giving them back would put more orders ahead of that renewal.
	deferred map[*run]Item
	// After a missed deadline, the most handlers that may run. Their load may have been the cause.
	limit int
}

func newRunTable(ctx context.Context, handler Handler, w Worker) *runTable {
	t := &runTable{
		handler: handler, log: w.Logger, hasDeadline: !w.AllowOverlap, prepares: w.prepares,
		limit: cmp.Or(w.limit, math.MaxInt), stopTimeout: w.StopTimeout, waitsForStuck: w.StopTimeout == 0,
		changed: make(chan struct{}, 1), hasDue: make(chan struct{}, 1), endedOrStuck: make(chan struct{}, 1),
		runs: map[runID]*run{}, newest: map[string]*run{}, stuck: map[*run]struct{}{}, deferred: map[*run]Item{},
	}
	t.ctx, t.cancel = context.WithCancel(ctx)
	return t
}

// obey follows rules 2 and 14.
func (t *runTable) obey(order *wire.RunOrder) {
	t.mu.Lock()
	defer t.mu.Unlock()
	id := runID{order.Key, order.Token}
	r, start := t.runs[id], order.Action == wire.RunOrder_ACTION_RUN
	switch {
	case r != nil && order.Action == wire.RunOrder_ACTION_FORGET:
		t.stop(r)
		delete(t.runs, id)
		t.dropItemReport(r)
		t.endIfLostAndStuck(r)
	case r != nil && order.Action == wire.RunOrder_ACTION_STOP:
		t.stop(r)
	case r != nil && order.Action == wire.RunOrder_ACTION_SET_VALUE:
		r.setValue(order.Value)
	case r == nil && t.prepares && t.ctx.Err() == nil && order.Action != wire.RunOrder_ACTION_STOP:
		t.startPrepared(order)
	case r == nil && (start || order.Action == wire.RunOrder_ACTION_STOP):
		r = t.add(order)
		t.deferred[r] = Item{order.Key, order.Payload, order.Weight, order.Token, r}
		if !start || t.ctx.Err() != nil {
			t.stop(r)
		} else {
			t.startDeferred()
		}
	}
}

// The callers of add, stop, startDeferred, expired, endIfLostAndStuck and stuckKeys hold the lock.
func (t *runTable) add(order *wire.RunOrder) *run {
	r := &run{runID: runID{order.Key, order.Token}, table: t, state: wire.RunReport_STATE_STARTED, ended: make(chan struct{})}
	r.value, r.valueChanged = order.Value, make(chan struct{})
	r.ctx, r.cancel = context.WithCancel(t.ctx)
	t.runs[r.runID] = r
	return r
}

func (t *runTable) stop(r *run) {
	r.cancel()
	if _, deferred := t.deferred[r]; deferred && r.owned == nil {
		r.set(wire.RunReport_STATE_STOPPED)
	}
	delete(t.deferred, r)
}

func (t *runTable) startDeferred() {
	for r, item := range t.deferred {
		switch {
		case t.expired() || t.ctx.Err() != nil || r.owned == nil && t.running >= t.limit:
			return
		case r.owned != nil:
			close(r.owned)
		default:
			t.running++
			go t.execute(item)
		}
		delete(t.deferred, r)
	}
}

func (t *runTable) execute(item Item) {
	r := item.run
	defer close(r.ended)
	context.AfterFunc(r.ctx, func() { t.watchStop(r) })
	ready := time.AfterFunc(readyAfter, func() {
		r.whileStarting(func() {
			if r.loadingAt.IsZero() && !t.prepares {
				r.set(wire.RunReport_STATE_READY)
			}
		})
	})
	err := errors.New("the handler exited its goroutine")
	defer func() {
		ready.Stop()
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
			t.log.Error("a handler panicked", "key", r.key, "panic", cause, "stack", string(debug.Stack()))
		}
		state, failure := wire.RunReport_STATE_STOPPED, ""
		if r.ctx.Err() == nil {
			state, failure = wire.RunReport_STATE_FAILED, err.Error()
			r.cancel()
			t.log.Warn("an item failed", "key", r.key, "error", err)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		// A report that cannot be encoded would break every stream of the session.
		r.failure = strings.ToValidUTF8(failure[:min(len(failure), errorBytesMax)], "?")
		r.lastReport = r.itemReport.GetData()
		r.set(state)
		t.dropItemReport(r)
		t.running--
		delete(t.stuck, r)
		if t.newest[r.key] == r {
			delete(t.newest, r.key)
		}
		t.startDeferred()
		notify(t.endedOrStuck)
	}()
	if err = t.handler(&handlerContext{Context: r.ctx, renewalDueAt: &t.renewalDueAt}, item); err == nil {
		item.Ready()
		<-r.ctx.Done()
	}
}

// watchStop marks a cancelled run as stuck unless it ends in time.
func (t *runTable) watchStop(r *run) {
	limit := cmp.Or(t.stopTimeout, stuckAfter)
	select {
	case <-r.ended:
		return
	case <-time.After(limit):
	}
	t.log.Error("a handler still runs although it was cancelled", "key", r.key, "after", limit)
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.state < wire.RunReport_STATE_STOPPED {
		t.stuck[r] = struct{}{}
		t.endIfLostAndStuck(r)
		notify(t.endedOrStuck)
	}
}

// endIfLostAndStuck cancels all runs if a stuck one's item may have a new owner. That ends the worker.
func (t *runTable) endIfLostAndStuck(r *run) {
	if _, isStuck := t.stuck[r]; isStuck && !r.isCopy && t.runs[r.runID] != r {
		t.waitsForStuck = false
		t.cancel()
		notify(t.endedOrStuck)
	}
}

// giveUpOnStuck makes stopAll fail once only stuck handlers remain, because their items may have new owners.
func (t *runTable) giveUpOnStuck() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waitsForStuck = false
	notify(t.endedOrStuck)
}

func (t *runTable) stuckKeys() (keys []string) {
	for r := range t.stuck {
		keys = append(keys, r.key)
	}
	slices.Sort(keys)
	return keys
}

// nextReport returns nil if every change has been reported.
func (t *runTable) nextReport() *wire.RunReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.unreported) > 0 {
		r := t.unreported[0]
		t.unreported, r.queued = t.unreported[1:], false
		if t.runs[r.runID] != r {
			continue
		}
		report := &wire.RunReport{State: r.state, Key: r.key, Token: r.token, Error: r.failure, ItemReport: r.lastReport}
		// Progress is reported once, so that a new stream does not hide a hung run.
		if r.state == wire.RunReport_STATE_LOADING {
			r.state = wire.RunReport_STATE_STARTED
		}
		notify(t.changed)
		return report
	}
	return nil
}

func (t *runTable) currentLimit() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limit
}

// onTimelyRenewal doubles the limit if runs wait for it.
func (t *runTable) onTimelyRenewal() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running >= t.limit && len(t.deferred) > 0 {
		t.limit *= 2
		t.startDeferred()
	}
}

// extend sets the deadline of rule 6.
func (t *runTable) extend(deadline time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !time.Now().Before(deadline) {
		return
	}
	if t.expiry != nil {
		t.expiry.Stop()
	}
	t.deadline, t.expiry = deadline, time.AfterFunc(time.Until(deadline), t.expire)
	t.startDeferred()
}

func (t *runTable) expired() bool {
	return t.hasDeadline && !time.Now().Before(t.deadline)
}

func (t *runTable) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.expired() && t.ctx.Err() == nil {
		t.limit = max(t.running/2, limitMin)
		for _, r := range t.runs {
			if !r.isCopy {
				t.stop(r)
			}
		}
		t.log.Warn("the session was not renewed in time; stopping all items")
	}
}

// stopAll starts no more runs, and returns nil once every handler has returned.
func (t *runTable) stopAll() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cancel()
	for r := range t.deferred {
		t.stop(r)
	}
	for t.running > 0 {
		if t.running == len(t.stuck) && !t.waitsForStuck {
			return fmt.Errorf("%w: %q", ErrStopTimeout, t.stuckKeys())
		}
		t.mu.Unlock()
		<-t.endedOrStuck
		t.mu.Lock()
	}
	return nil
}
