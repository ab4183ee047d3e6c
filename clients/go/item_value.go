package quorate

import (
	"bytes"
	"context"
)

// Value returns what the leader's program has last set on the item. It is empty if there is nothing. A value that was
// set before this worker got the item is there from the start.
func (i Item) Value() []byte {
	value, _ := i.watchValue()
	return value
}

// NextValue waits until the item's value differs from seen, and returns it. It can skip values that were soon replaced.
// It fails when this context or the handler's ends.
func (i Item) NextValue(ctx context.Context, seen []byte) ([]byte, error) {
	handler := ctx
	if i.run != nil {
		handler = i.run.ctx
	}
	for {
		value, changed := i.watchValue()
		if !bytes.Equal(value, seen) {
			return value, nil
		}
		select {
		case <-changed:
		case <-handler.Done():
			return nil, handler.Err()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// watchValue returns a copy of the value, and a channel that is closed when it is replaced.
func (i Item) watchValue() ([]byte, <-chan struct{}) {
	// A user's test may make an Item of its own.
	if i.run == nil {
		return nil, nil
	}
	i.run.table.mu.Lock()
	defer i.run.table.mu.Unlock()
	return bytes.Clone(i.run.value), i.run.valueChanged
}

// setValue follows rule 14. The caller holds the lock.
func (r *run) setValue(value []byte) {
	close(r.valueChanged)
	r.value, r.valueChanged = value, make(chan struct{})
}
