package quorate

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// Owners returns the ready owners of the items whose keys start with the prefix, by key, without waiting.
func (r *Routes) Owners(prefix string) []Owner {
	r.keepKeysSorted()
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Collect(r.readyUnder(prefix))
}

// NextOwners waits until [Routes.Owners] differs from the known owners, and returns it.
func (r *Routes) NextOwners(ctx context.Context, prefix string, known []Owner) (owners []Owner, err error) {
	r.keepKeysSorted()
	err = r.wait(ctx, func() bool {
		owners = slices.Collect(r.readyUnder(prefix))
		return !slices.Equal(owners, known)
	})
	return owners, err
}

// CallAny is like [Routes.Call], with the owner of any item whose key starts with the prefix, such as the replicas of a model.
// It chooses at random, and takes another after an attempt that fails with [ErrNotExecuted]. It waits while none is ready.
// An attempt runs on when its item moves or is deleted, so that a worker can finish its requests.
func (r *Routes) CallAny(ctx context.Context, prefix string, attempt func(context.Context, Owner) error) error {
	return r.repeatAny(ctx, prefix, func(owner Owner) (bool, error) {
		err := attempt(ctx, owner)
		return errors.Is(err, ErrNotExecuted), err
	})
}

// CallAnyIdempotent is like [Routes.CallAny], for a request that is safe to execute twice. It takes another owner after an
// error with retry set or with [ErrNotExecuted]. It cancels and repeats an attempt whose owner is no longer ready, if
// another one is.
func (r *Routes) CallAnyIdempotent(ctx context.Context, prefix string, attempt func(context.Context, Owner) (retry bool, err error)) error {
	isObsolete := func(owner Owner) bool {
		return r.items[owner.Key] != owner && len(slices.Collect(r.readyUnder(prefix))) > 0
	}
	return r.repeatAny(ctx, prefix, func(owner Owner) (bool, error) {
		return r.try(ctx, owner, isObsolete, func(ctx context.Context, owner Owner) (bool, error) {
			retry, err := attempt(ctx, owner)
			return retry || errors.Is(err, ErrNotExecuted) || ctx.Err() != nil, err
		})
	})
}

// repeatAny tries an owner that has failed again only after a pause in which no other has become ready.
func (r *Routes) repeatAny(ctx context.Context, prefix string, attempt func(Owner) (retry bool, err error)) error {
	r.keepKeysSorted()
	var failure error
	var untried []Owner
	failed := map[Owner]bool{}
	hasUntried := func() bool {
		untried = slices.DeleteFunc(slices.Collect(r.readyUnder(prefix)), func(owner Owner) bool { return failed[owner] })
		return len(untried) > 0
	}
	for {
		pause, cancel := context.WithTimeout(ctx, sameOwnerPause)
		err := r.wait(pause, hasUntried)
		cancel()
		if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
			clear(failed)
			continue
		}
		if err != nil {
			return errors.Join(r.explain(fmt.Sprintf("no owner served an item under %q", prefix), err), failure)
		}
		var retry bool
		owner := untried[rand.N(len(untried))]
		if retry, failure = attempt(owner); failure == nil || !retry {
			return failure
		}
		failed[owner] = true
	}
}

// readyUnder needs the lock.
func (r *Routes) readyUnder(prefix string) iter.Seq[Owner] {
	return func(yield func(Owner) bool) {
		first, _ := slices.BinarySearch(r.keys, prefix)
		for _, key := range r.keys[first:] {
			if !strings.HasPrefix(key, prefix) {
				return
			}
			if owner := r.items[key]; owner.Token != 0 && !yield(owner) {
				return
			}
		}
	}
}

func (r *Routes) keepKeysSorted() {
	r.sortOnce.Do(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.sortKeys()
	})
}

func (r *Routes) sortKeys() {
	r.keys = slices.AppendSeq(make([]string, 0, len(r.items)), maps.Keys(r.items))
	slices.Sort(r.keys)
}

func (r *Routes) updateKey(key string, exists bool) {
	switch at, found := slices.BinarySearch(r.keys, key); {
	case exists && !found:
		r.keys = slices.Insert(r.keys, at, key)
	case found && !exists:
		r.keys = slices.Delete(r.keys, at, at+1)
	}
}
