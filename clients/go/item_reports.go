package quorate

import (
	"errors"
	"fmt"

	"quorate/clients/go/internal/wire"
)

const (
	reportBytesMax  = 256
	reportsPerBatch = 1024
)

// ErrReportTooLarge means that [Item.Report] has refused its data.
var ErrReportTooLarge = errors.New("the report is too large")

// Report tells the leader's program something about the item, such as a position. It does not wait, writes nothing to the
// log, and may be called at any rate: the worker sends only the newest report, and sends it again to a new leader. The last
// one is sent when the handler has returned. It fails with [ErrReportTooLarge] beyond 256 bytes.
func (i Item) Report(data []byte) error {
	if len(data) > reportBytesMax {
		return fmt.Errorf("%w: %d bytes for the item %q, but the limit is %d", ErrReportTooLarge, len(data), i.Key, reportBytesMax)
	}
	r := i.run
	// A user's test may make an Item of its own.
	if r == nil {
		return nil
	}
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	if r.state < wire.RunReport_STATE_STOPPED && r.table.runs[r.runID] == r {
		r.itemReport = &wire.ItemReport{Key: r.key, Token: r.token, Data: append([]byte{}, data...)}
		r.table.makeDue(r)
	}
	return nil
}

// The callers of makeDue and dropItemReport hold the lock.
func (t *runTable) makeDue(r *run) {
	// A newer report keeps its run's place, so that a busy run cannot fall behind for ever.
	if r.itemReport != nil && r.placeInDue == nil {
		r.placeInDue = t.due.PushBack(r)
		notify(t.hasDue)
	}
}

func (t *runTable) dropItemReport(r *run) {
	if r.placeInDue != nil {
		t.due.Remove(r.placeInDue)
	}
	r.itemReport, r.placeInDue = nil, nil
}

// nextItemReports returns the batch of rule 13, or nil if no report is due.
func (t *runTable) nextItemReports() *wire.ItemReports {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.due.Len() == 0 {
		return nil
	}
	batch := &wire.ItemReports{}
	for range min(t.due.Len(), reportsPerBatch) {
		r := t.due.Remove(t.due.Front()).(*run)
		r.placeInDue = nil
		batch.Reports = append(batch.Reports, r.itemReport)
	}
	if t.due.Len() > 0 {
		notify(t.hasDue)
	}
	return batch
}
