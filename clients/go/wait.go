package quorate

import (
	"context"
	"math"
	"math/rand/v2"
	"runtime"
	"sync/atomic"
	"time"
)

const forever = time.Duration(math.MaxInt64)

// sleep returns early if the context ends or wake is ready, and reports whether it did.
func sleep(ctx context.Context, delay time.Duration, wake <-chan struct{}) (isEarly bool) {
	select {
	case <-time.After(delay):
		return false
	case <-wake:
	case <-ctx.Done():
	}
	return true
}

// sleepPatiently is the sleep of a timeout that blames a replica.
func sleepPatiently(ctx context.Context, delay time.Duration) {
	extendWhileStarved(max(delay, 0), func(delay time.Duration) time.Duration {
		began := time.Now()
		if !sleep(ctx, delay, nil) {
			// A timer overtakes the goroutines that wait for a processor, such as those that read responses.
			runtime.Gosched()
		}
		return time.Since(began)
	})
}

// extendWhileStarved waits again after a wait that took too long. This process lacked CPU then, so a response may lie
// unread.
func extendWhileStarved(delay time.Duration, wait func(time.Duration) (took time.Duration)) {
	const extensionsMax = 4
	for range 1 + extensionsMax {
		if wait(delay) <= delay+timerSlack {
			return
		}
		delay = patience
	}
}

var processStart = time.Now()

// An instant is a time of the monotonic clock that is safe for concurrent use.
type instant struct {
	sinceStart atomic.Int64
}

func (i *instant) set(at time.Time) {
	i.sinceStart.Store(int64(at.Sub(processStart)))
}

func (i *instant) setNow() {
	i.set(time.Now())
}

func (i *instant) get() time.Time {
	return processStart.Add(time.Duration(i.sinceStart.Load()))
}

func (i *instant) age() time.Duration {
	return time.Since(processStart) - time.Duration(i.sinceStart.Load())
}

// offer fills a channel of capacity one without blocking.
func offer[T any](channel chan<- T, value T) {
	select {
	case channel <- value:
	default:
	}
}

func notify(wake chan<- struct{}) {
	offer(wake, struct{}{})
}

// jitter returns between half of the delay and all of it.
func jitter(delay time.Duration) time.Duration {
	return delay/2 + rand.N(delay/2+1)
}
