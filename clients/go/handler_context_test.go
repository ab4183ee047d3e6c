package quorate

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

func TestACheckOfTheContextLetsOtherGoroutinesRunWhileARenewalIsDue(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for _, check := range []func(context.Context){func(c context.Context) { _ = c.Err() }, func(c context.Context) { c.Done() }} {
		var hasRun atomic.Bool
		go hasRun.Store(true)
		// One yield need not reach every goroutine.
		for range 100 {
			ctx := &handlerContext{Context: t.Context(), renewalDueAt: new(instant)}
			ctx.turnBegan.set(time.Now().Add(-shortTurn))
			check(ctx)
		}
		equal(t, hasRun.Load(), true)
	}
}

func TestAHandlerKeepsItsTurnUntilTheNextRenewalIsDue(t *testing.T) {
	s := newScripted(t, Worker{TTL: time.Hour})
	s.awaitState(WorkerState{Connected: true})
	ctx := &handlerContext{Context: t.Context(), renewalDueAt: &s.monitor.session.Load().runs.renewalDueAt}
	ctx.turnBegan.set(time.Now().Add(-shortTurn))
	began := ctx.turnBegan.get()
	equal(t, ctx.Err(), nil)
	equal(t, ctx.turnBegan.get(), began)
}
