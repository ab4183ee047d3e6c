package quorate

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/clients/go/internal/wire"
)

// The test acts for each handler, which returns only after its cancellation and a value on mayEnd.
type copyTest struct {
	*testing.T
	*runTable
	started chan ItemCopy
	mayEnd  chan struct{}
}

func newCopyTest(t *testing.T, hasDeadline bool) *copyTest {
	c := &copyTest{T: t, started: make(chan ItemCopy, 8), mayEnd: make(chan struct{})}
	handler := CopyHandler(func(ctx context.Context, item ItemCopy) error {
		c.started <- item
		<-ctx.Done()
		<-c.mayEnd
		return nil
	})
	c.runTable = newRunTable(context.Background(), handler.run, Worker{AllowOverlap: !hasDeadline, Logger: slog.Default(), prepares: true})
	t.Cleanup(func() {
		close(c.mayEnd)
		equal(t, c.stopAll(), nil)
		equal(t, len(c.started)+len(c.newest)+len(c.deferred), 0)
	})
	return c
}

func (c *copyTest) order(action wire.CopyOrder_Action, token, copyID uint64) {
	payload, _ := proto.Marshal(&wire.CopyOrder{Action: action, Copy: copyID, Payload: []byte("p")})
	c.obey(&wire.RunOrder{Key: "a", Token: token, Payload: payload})
}

func (c *copyTest) prepare() ItemCopy {
	c.order(wire.CopyOrder_ACTION_PREPARE, 1, 0)
	item := <-c.started
	equal(c.T, c.nextReport(), nil)
	equal(c.T, ownedNow(item).Token, 0)
	c.expect(wire.RunReport_STATE_READY, 1)
	return item
}

func (c *copyTest) expect(state wire.RunReport_State, token uint64) {
	c.Helper()
	report := c.nextReport()
	equal(c.T, report.GetState(), state)
	equal(c.T, report.GetToken(), token)
}

func ownedNow(item ItemCopy) Item {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	owned, _ := item.Ownership(ctx)
	return owned
}

func TestAPromotedCopyIsReadyOnlyWhenItsHandlerSaysSo(t *testing.T) {
	c := newCopyTest(t, false)
	item := c.prepare()
	c.order(wire.CopyOrder_ACTION_PROMOTE, 2, 1)
	c.order(wire.CopyOrder_ACTION_PROMOTE, 2, 1)
	c.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_FORGET, Key: "a", Token: 1})
	owned := ownedNow(item)
	equal(t, owned.Token, 2)
	equal(t, string(owned.Payload), "p")
	c.expect(wire.RunReport_STATE_LOADING, 2)
	c.reportAll(nil)
	c.expect(wire.RunReport_STATE_STARTED, 2)
	owned.Ready()
	c.expect(wire.RunReport_STATE_READY, 2)
}

func TestTheDeadlineSparesACopyButWithholdsItsToken(t *testing.T) {
	c := newCopyTest(t, true)
	item := c.prepare()
	c.expire()
	c.order(wire.CopyOrder_ACTION_PROMOTE, 2, 1)
	equal(t, ownedNow(item).Token, 0)
	c.extend(time.Now().Add(time.Hour))
	equal(t, ownedNow(item).Token, 2)
	c.expect(wire.RunReport_STATE_LOADING, 2)
	c.deadline = time.Now()
	c.expire()
	equal(t, ownedNow(item).Token, 0)
	equal(t, c.nextReport(), nil)
}

func TestACancelledCopyIsReplacedOnlyAfterItHasEnded(t *testing.T) {
	c := newCopyTest(t, false)
	old := c.prepare()
	c.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_STOP, Key: "a", Token: 1})
	c.order(wire.CopyOrder_ACTION_PROMOTE, 2, 1)
	c.order(wire.CopyOrder_ACTION_PROMOTE, 3, 1)
	equal(t, ownedNow(old).Token, 0)
	time.Sleep(20 * time.Millisecond)
	equal(t, len(c.started), 0)
	c.mayEnd <- struct{}{}
	equal(t, ownedNow(<-c.started).Token, 3)
	c.expect(wire.RunReport_STATE_STOPPED, 1)
	c.expect(wire.RunReport_STATE_STOPPED, 2)
}
