package quorate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"

	"quorate/clients/go/internal/wire"
)

// HandlerTest runs a [CopyHandler] as a worker does, while a unit test takes the leader's part. It needs no cluster.
// Call its methods from one goroutine.
type HandlerTest struct{ run *run }

// StartHandlerTest starts the handler with this copy.
func StartHandlerTest(item ItemCopy, handler CopyHandler) *HandlerTest {
	table := newRunTable(context.Background(), handler.run, Worker{AllowOverlap: true, Logger: slog.Default(), prepares: true})
	table.mu.Lock()
	defer table.mu.Unlock()
	return &HandlerTest{table.startCopy(&wire.RunOrder{Key: item.Key, Weight: item.Weight}, item.Payload)}
}

// Prepared waits until the handler calls [ItemCopy.Ownership], or fails. After a promotion, use [HandlerTest.Ready].
func (h *HandlerTest) Prepared(ctx context.Context) error {
	return h.reach(ctx, wire.RunReport_STATE_READY)
}

// Promote makes the handler the item's owner. It panics if the token is 0, or at the second call.
func (h *HandlerTest) Promote(token uint64) {
	r := h.run
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	if token == 0 || !r.isCopy {
		panic("a copy is promoted only once, with a token above 0")
	}
	// A handler that has ended keeps its state, for the next wait to report.
	if r.isCopy = false; r.ctx.Err() == nil {
		r.table.promote(r, token)
	}
}

// Ready waits until the promoted handler calls [Item.Ready], or fails.
func (h *HandlerTest) Ready(ctx context.Context) error {
	if h.run.isCopy {
		return errors.New("the copy has not been promoted")
	}
	return h.reach(ctx, wire.RunReport_STATE_READY)
}

// SetValue sets the item's value, before or after the promotion.
func (h *HandlerTest) SetValue(value []byte) {
	h.run.table.mu.Lock()
	defer h.run.table.mu.Unlock()
	h.run.setValue(bytes.Clone(value))
}

// NextReport waits for a call of [Item.Report], and returns the newest report that it has not returned yet. It fails if
// the handler has failed or was stopped.
func (h *HandlerTest) NextReport(ctx context.Context) ([]byte, error) {
	if h.run.isCopy {
		return nil, errors.New("the copy has not been promoted")
	}
	for {
		if batch := h.run.table.nextItemReports(); batch != nil {
			return batch.Reports[0].Data, nil
		}
		select {
		case <-h.run.table.hasDue:
		case <-h.run.ended:
			return nil, errors.New(cmp.Or(h.run.failure, "the handler was stopped"))
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Failed waits until the handler fails or panics, and returns the reason.
func (h *HandlerTest) Failed(ctx context.Context) (reason string, err error) {
	if err := h.reach(ctx, wire.RunReport_STATE_FAILED); err != nil {
		return "", err
	}
	return h.run.failure, nil
}

// Stop cancels the handler, and waits until it has returned. It returns an error if the handler had failed before.
func (h *HandlerTest) Stop(ctx context.Context) error {
	h.run.table.cancel()
	return h.reach(ctx, wire.RunReport_STATE_STOPPED)
}

func (h *HandlerTest) reach(ctx context.Context, wanted wire.RunReport_State) error {
	for r := h.run; ; {
		r.table.mu.Lock()
		state, failure, isEnding := r.state, r.failure, r.ctx.Err() != nil
		r.table.mu.Unlock()
		switch {
		case state == wire.RunReport_STATE_READY && isEnding:
		case state == wanted:
			return nil
		case state == wire.RunReport_STATE_FAILED:
			return errors.New(failure)
		case state == wire.RunReport_STATE_STOPPED:
			return errors.New("the handler was stopped")
		}
		select {
		case <-r.table.changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
