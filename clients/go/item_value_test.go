package quorate

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/clients/go/internal/wire"
)

func TestOnlyANewValueOfTheSameRunEndsAWait(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	table, items, _ := runTableWith(t, "first", "a")
	item, first := items[0], []byte("first")
	item.Value()[0] = 'x'
	equal(t, string(item.Value()), "first")
	results := make(chan error, 2)
	for range 2 {
		go func() {
			_, err := item.NextValue(ctx, first)
			results <- err
		}()
	}
	table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_RUN, Key: "a", Token: 1, Value: []byte("repeated")})
	table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_SET_VALUE, Key: "a", Token: 1, Value: first})
	table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_SET_VALUE, Key: "a", Token: 2})
	brief, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	_, err := item.NextValue(brief, first)
	equal(t, err, context.DeadlineExceeded)
	equal(t, len(results), 0)

	table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_SET_VALUE, Key: "a", Token: 1})
	equal(t, [2]error{<-results, <-results}, [2]error{})
	equal(t, len(item.Value()), 0)

	table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_STOP, Key: "a", Token: 1})
	_, err = item.NextValue(ctx, nil)
	equal(t, err, context.Canceled)
}

func TestACopyGetsItsValueWithThePromotionAndReportsUnderItsToken(t *testing.T) {
	owned := make(chan Item, 1)
	handler := CopyHandler(func(ctx context.Context, c ItemCopy) error {
		item, err := c.Ownership(ctx)
		owned <- item
		return err
	})
	table := newRunTable(context.Background(), handler.run, Worker{AllowOverlap: true, Logger: slog.Default(), prepares: true})
	obey := func(token uint64, value string, order *wire.CopyOrder) {
		payload, err := proto.Marshal(order)
		equal(t, err, nil)
		table.obey(&wire.RunOrder{Key: "a", Token: token, Payload: payload, Value: []byte(value)})
	}
	table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_SET_VALUE, Key: "unknown"})
	obey(1, "", &wire.CopyOrder{Action: wire.CopyOrder_ACTION_PREPARE})
	obey(2, "first", &wire.CopyOrder{Action: wire.CopyOrder_ACTION_PROMOTE, Copy: 1})
	obey(2, "repeated", &wire.CopyOrder{Action: wire.CopyOrder_ACTION_PROMOTE, Copy: 1})
	item := <-owned
	equal(t, string(item.Value()), "first")
	equal(t, len(table.runs), 1)
	equal(t, item.Report(nil), nil)
	equal(t, table.nextItemReports().Reports[0].Token, 2)
	equal(t, table.stopAll(), nil)
}
