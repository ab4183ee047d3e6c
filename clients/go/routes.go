package quorate

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// How long a failed call waits for another owner before it gets the same one again.
const sameOwnerPause = 100 * time.Millisecond

// ErrNoSuchItem means that the item whose owner was requested is not in the pool.
var ErrNoSuchItem = errors.New("the pool has no such item")

// ErrNotExecuted lets [Routes.Call] repeat an attempt. Wrap it if the connection could not be opened, or the worker
// rejected the item.
var ErrNotExecuted = errors.New("the request was not executed")

// Owner is the worker on which the item Key is ready. Each later owner has a higher Token.
type Owner struct {
	Key, Name, Address string
	Token              uint64
}

// Routes holds the ready owners of a pool's items in local memory. It follows the cluster in the background, never goes
// back, and keeps its last state while the cluster is down. It is safe for concurrent use.
//
// Each wait ends with its context, and with [ErrNoSuchItem] if the item does not exist.
type Routes struct {
	pool *Pool
	ctx  context.Context
	stop context.CancelCauseFunc

	mu sync.RWMutex
	// An item without a ready owner has the token 0. The map is nil until the first snapshot is complete.
	items map[string]Owner
	// The keys of items in order. Nil until a prefix is first used, so that other routers do not pay for it.
	keys      []string
	sortOnce  sync.Once
	currentAt time.Time
	// Why the last stream ended, unless the table has been current since.
	err error
	// Closed and replaced at each update.
	changed chan struct{}
}

// Routes loads the routing table, which includes every change made before this call. Call it once, and keep the result.
// The context limits only the loading.
func (p *Pool) Routes(ctx context.Context) (*Routes, error) {
	r := &Routes{pool: p, changed: make(chan struct{})}
	r.ctx, r.stop = context.WithCancelCause(p.conn.topology.ctx)
	go (&subscription{routes: r, silence: routesSilenceMin}).follow()
	if err := r.wait(ctx, func() bool { return r.items != nil }); err != nil {
		r.Close()
		return nil, r.explain("no replica sent the routes", err)
	}
	return r, nil
}

// Close stops the updates, and ends all waits. Closing the connection does so too.
func (r *Routes) Close() {
	r.stop(errors.New("the routes are closed"))
}

// Call runs the attempt with the item's owner, so that the request is executed at most once. It waits while there is no
// ready owner, and repeats only an attempt that fails with [ErrNotExecuted]. It cancels the attempt's context once a later
// owner is ready or the item is deleted. After any other error of an attempt, the request may have been executed.
func (r *Routes) Call(ctx context.Context, key string, attempt func(context.Context, Owner) error) error {
	return r.repeat(ctx, key, func(ctx context.Context, owner Owner) (bool, error) {
		err := attempt(ctx, owner)
		return errors.Is(err, ErrNotExecuted), err
	})
}

// CallIdempotent is like [Routes.Call], for a request that is safe to execute twice. It repeats the attempt after an error
// with retry set or with [ErrNotExecuted], and after any error of an attempt that it has cancelled.
func (r *Routes) CallIdempotent(ctx context.Context, key string, attempt func(context.Context, Owner) (retry bool, err error)) error {
	return r.repeat(ctx, key, func(ctx context.Context, owner Owner) (bool, error) {
		retry, err := attempt(ctx, owner)
		return retry || errors.Is(err, ErrNotExecuted) || ctx.Err() != nil, err
	})
}

func (r *Routes) repeat(ctx context.Context, key string, attempt func(context.Context, Owner) (retry bool, err error)) error {
	var failure error
	owner, err := r.Owner(ctx, key)
	for ; err == nil; owner, err = r.NextOwner(ctx, owner) {
		var retry bool
		if retry, failure = r.try(ctx, owner, r.isReplaced, attempt); failure == nil || !retry {
			return failure
		}
	}
	return errors.Join(err, failure)
}

func (r *Routes) isReplaced(owner Owner) bool {
	current, known := r.items[owner.Key]
	return !known || current.Token > owner.Token
}

// try cancels the attempt's context once isObsolete holds, which it calls with the lock held.
func (r *Routes) try(ctx context.Context, owner Owner, isObsolete func(Owner) bool, attempt func(context.Context, Owner) (bool, error)) (bool, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		if r.wait(ctx, func() bool { return isObsolete(owner) }) == nil {
			cancel()
		}
	}()
	return attempt(ctx, owner)
}

// Get returns the item's ready owner, without waiting. An item has none while it moves.
func (r *Routes) Get(key string) (owner Owner, ready bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	owner = r.items[key]
	return owner, owner.Token != 0
}

// Owner waits until the item has a ready owner.
func (r *Routes) Owner(ctx context.Context, key string) (owner Owner, err error) {
	for known := false; err == nil && !known; {
		err = r.wait(ctx, func() bool {
			owner, known = r.items[key]
			return owner.Token != 0 || !known
		})
		if err == nil && !known {
			err = r.waitForItem(ctx, key)
		}
	}
	if err != nil {
		return Owner{}, r.explain(fmt.Sprintf("no owner served %q", key), err)
	}
	return owner, nil
}

// NextOwner waits for the owner to try after a failed call: a later one as soon as it is ready, or the same one after 100 ms.
func (r *Routes) NextOwner(ctx context.Context, failed Owner) (Owner, error) {
	pause, cancel := context.WithTimeout(ctx, sameOwnerPause)
	defer cancel()
	// Owner reports every error except the end of the pause.
	_ = r.wait(pause, func() bool { return r.items[failed.Key].Token != failed.Token })
	return r.Owner(ctx, failed.Key)
}

// Staleness is the time since a replica last confirmed that the table is current. Normally it is at most a second.
func (r *Routes) Staleness() time.Duration {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return time.Since(r.currentAt)
}

// waitForItem also asks the leader, which alone can tell a missing item from one that was just put.
func (r *Routes) waitForItem(ctx context.Context, key string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for ; ctx.Err() == nil; sleep(ctx, time.Second, nil) {
			if _, found, err := r.pool.Get(ctx, key); (err == nil && !found) || status.Code(err) == codes.InvalidArgument {
				cancel(ErrNoSuchItem)
			}
		}
	}()
	return r.wait(ctx, func() bool { _, known := r.items[key]; return known })
}

// wait calls the condition with the lock held.
func (r *Routes) wait(ctx context.Context, condition func() bool) error {
	for ctx.Err() == nil {
		if r.ctx.Err() != nil {
			return context.Cause(r.ctx)
		}
		r.mu.RLock()
		met, changed := condition(), r.changed
		r.mu.RUnlock()
		if met {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-r.ctx.Done():
		}
	}
	return context.Cause(ctx)
}

func (r *Routes) explain(what string, err error) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.err == nil || r.err == err {
		return fmt.Errorf("%s: %w", what, err)
	}
	return fmt.Errorf("%s: %w (the routes are not current: %v)", what, err, r.err)
}
