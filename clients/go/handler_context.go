package quorate

import (
	"context"
	"runtime"
	"time"
)

// A handler runs this long between two yields, so that frequent checks of its context stay cheap.
const shortTurn = 100 * time.Microsecond

// A handlerContext makes a handler that checks it yield the processor while the session's renewal is due.
//
// Go has no priorities. A renewal passes through several of gRPC's goroutines, and each waits for a turn of 10 ms
// of every busy handler. With hundreds of handlers, the response would be read after the deadline.
type handlerContext struct {
	context.Context
	renewalDueAt *instant
	turnBegan    instant
}

func (c *handlerContext) Done() <-chan struct{} {
	c.yieldToRenewal()
	return c.Context.Done()
}

func (c *handlerContext) Err() error {
	c.yieldToRenewal()
	return c.Context.Err()
}

func (c *handlerContext) yieldToRenewal() {
	if c.renewalDueAt.age() >= 0 && c.turnBegan.age() >= shortTurn {
		runtime.Gosched()
		c.turnBegan.setNow()
	}
}
