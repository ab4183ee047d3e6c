package history

import (
	"testing"

	"go.etcd.io/etcd/tests/v3/robustness/validate"

	"quorate/tests/robustness/planted"
)

func TestOnlyTheExpectedResultPasses(t *testing.T) {
	success, failure, timeout, skipped := validate.Success, validate.Failure, validate.Timeout, validate.Unknown
	for _, c := range []struct {
		bug                              planted.Bug
		linearization, watches, oldReads validate.ResultStatus
		passes                           bool
	}{
		{"", success, success, success, true},
		{"", success, skipped, skipped, false},
		{"", success, success, failure, false},
		{"", timeout, skipped, skipped, false},
		{"", validate.DeadlineExceeded, skipped, skipped, false},
		{"", skipped, skipped, skipped, false},
		{planted.StaleRead, failure, skipped, skipped, true},
		{planted.StaleRead, timeout, skipped, skipped, false},
		{planted.StaleRead, success, success, success, false},
		{planted.DroppedEvent, success, success, success, false},
		{planted.DroppedEvent, failure, skipped, skipped, false},
		// The failure is not that of a missing event.
		{planted.DroppedEvent, success, failure, success, false},
	} {
		var result validate.RobustnessResult
		result.Linearization.Status, result.Watch.Status, result.Serializable.Status = c.linearization, c.watches, c.oldReads
		if err := evaluate(result, c.bug); (err == nil) != c.passes {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
