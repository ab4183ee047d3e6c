package quorate

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// sleep returns early if the context ends or wake is ready.
func sleep(ctx context.Context, delay time.Duration, wake <-chan struct{}) {
	select {
	case <-time.After(delay):
	case <-wake:
	case <-ctx.Done():
	}
}

// notify signals a channel of capacity one without blocking.
func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// jitter returns between half of the delay and all of it.
func jitter(delay time.Duration) time.Duration {
	return delay/2 + rand.N(delay/2+1)
}

// spawn is WaitGroup.Go, which needs Go 1.25.
func spawn(group *sync.WaitGroup, task func()) {
	group.Add(1)
	go func() {
		defer group.Done()
		task()
	}()
}
