package quorate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestAHandlerTestWaitsForEachStep(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var steps []string
	test := StartHandlerTest(ItemCopy{Key: "k", Payload: []byte("p"), Weight: 3}, func(ctx context.Context, c ItemCopy) error {
		steps = append(steps, fmt.Sprintf("%s %s %d", c.Key, c.Payload, c.Weight))
		item, err := c.Ownership(ctx)
		steps = append(steps, fmt.Sprint(item.Token))
		item.Ready()
		<-ctx.Done()
		steps = append(steps, "stopped")
		return err
	})
	expect := func(err error, want ...string) {
		t.Helper()
		if err != nil || !slices.Equal(steps, want) {
			t.Fatalf("got %q and %v, want %q", steps, err, want)
		}
	}
	expect(test.Prepared(ctx), "k p 3")
	if test.Ready(ctx) == nil {
		t.Fatal("a copy is ready without a promotion")
	}
	test.Promote(7)
	expect(test.Ready(ctx), "k p 3", "7")
	expect(test.Stop(ctx), "k p 3", "7", "stopped")
}

func TestAFailureEndsEveryWaitOfAHandlerTest(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	test := StartHandlerTest(ItemCopy{Key: "k"}, func(context.Context, ItemCopy) error { return errors.New("no store") })
	if reason, err := test.Failed(ctx); reason != "no store" {
		t.Fatal(reason, err)
	}
	test.Promote(7)
	for _, err := range []error{test.Prepared(ctx), test.Ready(ctx), test.Stop(ctx)} {
		if fmt.Sprint(err) != "no store" {
			t.Error(err)
		}
	}
}

func TestAHandlerTestSetsValuesAndReadsReports(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	test := StartHandlerTest(ItemCopy{Key: "k"}, func(ctx context.Context, c ItemCopy) error {
		item, err := c.Ownership(ctx)
		for value := item.Value(); err == nil; value, err = item.NextValue(ctx, value) {
			if err := item.Report(value); err != nil {
				return err
			}
		}
		return err
	})
	expect := func(want string) {
		t.Helper()
		report, err := test.NextReport(ctx)
		equal(t, err, nil)
		equal(t, string(report), want)
	}
	test.SetValue([]byte("early"))
	_, err := test.NextReport(ctx)
	equal(t, fmt.Sprint(err), "the copy has not been promoted")
	test.Promote(7)
	expect("early")
	test.SetValue([]byte("late"))
	expect("late")
	test.SetValue(make([]byte, 257))
	_, err = test.NextReport(ctx)
	equal(t, strings.Contains(fmt.Sprint(err), "too large"), true)
}
