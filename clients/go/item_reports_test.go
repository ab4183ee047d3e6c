package quorate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"quorate/clients/go/internal/wire"
)

// runTableWith starts a run with the token 1 for each key. A handler returns only in stopAll.
func runTableWith(t *testing.T, value string, keys ...string) (table *runTable, items []Item, stopAll func()) {
	started := make(chan Item)
	ending, end := context.WithCancel(context.Background())
	table = newRunTable(ending, func(_ context.Context, item Item) error {
		started <- item
		<-ending.Done()
		return nil
	}, Worker{AllowOverlap: true, Logger: slog.Default()})
	for _, key := range keys {
		table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_RUN, Key: key, Token: 1, Value: []byte(value)})
		items = append(items, <-started)
	}
	stopAll = func() {
		end()
		equal(t, table.stopAll(), nil)
	}
	t.Cleanup(stopAll)
	return table, items, stopAll
}

func contents(batch *wire.ItemReports) string {
	var reports []string
	for _, report := range batch.GetReports() {
		reports = append(reports, fmt.Sprintf("%s=%s", report.Key, report.Data))
	}
	return strings.Join(reports, " ")
}

func TestEachPermitBringsOneBatchAndANewStreamGetsTheReportsAgain(t *testing.T) {
	s := newScripted(t, Worker{TTL: time.Hour})
	equal(t, s.stream.header("quorate-reports-and-values"), "1")
	permit := &wire.JoinPoolResponse{ItemReportsWanted: &wire.Empty{}}
	expectNoBatch := func() {
		t.Helper()
		s.order(wire.RunOrder_ACTION_STOP, "unknown")
		s.expect(wire.RunReport_STATE_STOPPED, "unknown")
		s.order(wire.RunOrder_ACTION_FORGET, "unknown")
	}
	s.order(wire.RunOrder_ACTION_RUN, "reporter")
	s.expect(wire.RunReport_STATE_READY, "reporter")
	item := <-s.reporter
	equal(t, item.Report([]byte("old")), nil)
	expectNoBatch()
	equal(t, item.Report([]byte("new")), nil)
	s.send(permit)
	equal(t, contents(s.receive().ItemReports), "reporter=new")

	// A permit waits for a report, which may be empty.
	s.send(permit)
	expectNoBatch()
	equal(t, item.Report(nil), nil)
	equal(t, contents(s.receive().ItemReports), "reporter=")
	equal(t, item.Report([]byte("last")), nil)
	expectNoBatch()
	s.send(permit)
	equal(t, contents(s.receive().ItemReports), "reporter=last")

	// A permit ends with its stream.
	s.send(permit)
	s.stream.respond(&wire.JoinPoolResponse{Closed: &wire.SessionClosed{}})
	s.stream = s.at(1)
	s.receive()
	s.send(&wire.JoinPoolResponse{Opened: &wire.SessionOpened{SessionId: 1, Epoch: 1}})
	s.expect(wire.RunReport_STATE_READY, "reporter")
	expectNoBatch()
	s.send(permit)
	equal(t, contents(s.receive().ItemReports), "reporter=last")
}

func TestTheLastReportGoesWithAStopAndPrecedesAClose(t *testing.T) {
	s := newScripted(t, Worker{TTL: time.Hour})
	start := func(token uint64, report []byte) {
		s.send(&wire.JoinPoolResponse{Order: &wire.RunOrder{Action: wire.RunOrder_ACTION_RUN, Key: "reporter", Token: token}})
		s.expect(wire.RunReport_STATE_READY, "reporter")
		equal(t, (<-s.reporter).Report(report), nil)
	}
	start(0, nil)
	s.order(wire.RunOrder_ACTION_STOP, "reporter")
	stopped := s.receive().Report
	equal(t, stopped.State, wire.RunReport_STATE_STOPPED)
	equal(t, stopped.ItemReport != nil && len(stopped.ItemReport) == 0, true)

	for token := range uint64(100) {
		start(1+token, []byte("x"))
	}
	s.leave()
	var last []byte
	for request := s.receive(); request.Close == nil; request = s.receive() {
		last = append(last, request.Report.GetItemReport()...)
	}
	equal(t, string(last), strings.Repeat("x", 100))
}

func TestABatchHasTheReportsThatHaveBeenDueTheLongest(t *testing.T) {
	var keys []string
	for key := range 1025 {
		keys = append(keys, fmt.Sprint(key))
	}
	table, items, _ := runTableWith(t, "", keys...)
	for _, item := range append(items, items[0]) {
		equal(t, item.Report(nil), nil)
	}
	<-table.hasDue
	equal(t, contents(table.nextItemReports()), strings.Join(keys[:1024], "= ")+"=")
	equal(t, len(table.hasDue), 1)
	equal(t, items[0].Report(nil), nil)
	equal(t, contents(table.nextItemReports()), "1024= 0=")
	equal(t, table.nextItemReports(), nil)
}

func TestARunReportsUntilItHasEndedOrIsForgotten(t *testing.T) {
	table, items, stopAll := runTableWith(t, "", "stopping", "forgotten")
	equal(t, items[1].Report([]byte("before")), nil)
	table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_STOP, Key: "stopping", Token: 1})
	table.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_FORGET, Key: "forgotten", Token: 1})
	for _, item := range items {
		equal(t, item.Report([]byte("after")), nil)
	}
	equal(t, contents(table.nextItemReports()), "stopping=after")
	stopAll()
	equal(t, items[0].Report([]byte("ended")), nil)
	table.reportAll(nil)
	equal(t, table.nextItemReports(), nil)
}

func TestAReportIsCopiedAndALargeOneLeavesTheLast(t *testing.T) {
	table, items, _ := runTableWith(t, "", "a")
	data := make([]byte, 256)
	equal(t, items[0].Report(data), nil)
	data[0] = 1
	for _, item := range []Item{items[0], {Key: "a"}} {
		err := item.Report(make([]byte, 257))
		equal(t, errors.Is(err, ErrReportTooLarge), true)
		equal(t, err.Error(), `the report is too large: 257 bytes for the item "a", but the limit is 256`)
	}
	equal(t, contents(table.nextItemReports()), "a="+string(make([]byte, 256)))
}
