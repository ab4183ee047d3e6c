package quorate

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/clients/go/internal/wire"
)

// CopyHandler prepares an item, waits in [ItemCopy.Ownership], catches up, calls [Item.Ready] and serves until its context
// ends. It ends like a [Handler], but a return before it has become the owner is a failure.
type CopyHandler func(ctx context.Context, item ItemCopy) error

// ItemCopy is a pool's item that this worker prepares. Another worker may own it, so the handler must only read.
type ItemCopy struct {
	Key     string
	Payload []byte
	Weight  uint64

	run *run
}

// Loading reports progress. Call it after each step of a long load, which otherwise counts as hung.
func (c ItemCopy) Loading() {
	Item{run: c.run}.Loading()
}

// Ownership reports that the copy is prepared, and waits until this worker owns the item. The item then counts as loading:
// catch up with the previous owner's writes, and call [Item.Ready]. Callers are routed to it only after that.
//
// It fails when this context or the handler's ends. To follow a source meanwhile, call it repeatedly with a timeout.
func (c ItemCopy) Ownership(ctx context.Context) (Item, error) {
	r := c.run
	// A user's test may make an ItemCopy of its own.
	if r == nil {
		return Item{Key: c.Key, Payload: c.Payload, Weight: c.Weight}, nil
	}
	r.whileStarting(func() {
		if r.isCopy {
			r.set(wire.RunReport_STATE_READY)
		}
	})
	select {
	case <-r.owned:
	case <-r.ctx.Done():
	case <-ctx.Done():
	}
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	if _, deferred := r.table.deferred[r]; deferred || r.isCopy || r.ctx.Err() != nil {
		return Item{}, cmp.Or(r.ctx.Err(), ctx.Err())
	}
	// Rule 11: without this report, the leader would promote another standby.
	if !r.hasToken.Swap(true) {
		r.set(wire.RunReport_STATE_LOADING)
	}
	return Item{c.Key, c.Payload, c.Weight, r.token, r}, nil
}

// RunPrepared is like [Worker.Run], for a handler that prepares its item before it owns it. The worker then loads an item
// before a planned move, and can hold standbys. It runs one handler for a key at a time.
func (w Worker) RunPrepared(ctx context.Context, conn *Conn, handler CopyHandler) error {
	w.prepares = true
	return w.Run(ctx, conn, handler.run)
}

func (h CopyHandler) run(ctx context.Context, item Item) error {
	r := item.run
	if r.previousEnded != nil {
		<-r.previousEnded
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	err := h(ctx, ItemCopy{item.Key, item.Payload, item.Weight, r})
	if err == nil && !r.hasToken.Load() {
		return errors.New("the handler returned before it owned the item")
	}
	return err
}

// startPrepared carries out an order that adds an entry. A run without a copy begins as one, and is promoted at once.
// The callers of startPrepared, startCopy and promote hold the lock.
func (t *runTable) startPrepared(order *wire.RunOrder) {
	inner := &wire.CopyOrder{}
	switch {
	case order.Action == wire.RunOrder_ACTION_RUN:
		t.promote(t.startCopy(order, order.Payload), order.Token)
	case order.Action != wire.RunOrder_ACTION_UNSPECIFIED || proto.Unmarshal(order.Payload, inner) != nil:
	case inner.Action == wire.CopyOrder_ACTION_PREPARE:
		t.startCopy(order, inner.Payload)
	case inner.Action == wire.CopyOrder_ACTION_PROMOTE:
		r := t.runs[runID{order.Key, inner.Copy}]
		if r == nil || !r.isCopy || r.ctx.Err() != nil {
			r = t.startCopy(order, inner.Payload)
		}
		r.setValue(order.Value)
		t.promote(r, order.Token)
	}
}

func (t *runTable) startCopy(order *wire.RunOrder, payload []byte) *run {
	r := t.add(order)
	r.isCopy, r.owned = true, make(chan struct{})
	if previous := t.newest[r.key]; previous != nil {
		t.stop(previous)
		r.previousEnded = previous.ended
	}
	t.newest[r.key] = r
	t.running++
	go t.execute(Item{Key: r.key, Payload: payload, Weight: order.Weight, run: r})
	return r
}

func (t *runTable) promote(r *run, token uint64) {
	delete(t.runs, r.runID)
	r.token, r.isCopy, r.state, r.loadingAt = token, false, wire.RunReport_STATE_STARTED, time.Time{}
	t.runs[r.runID], t.deferred[r] = r, Item{}
	t.startDeferred()
}
