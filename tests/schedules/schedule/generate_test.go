package schedule

import (
	"reflect"
	"testing"
	"time"
)

func TestSchedulesRepeatAndStayInBounds(t *testing.T) {
	for seed := range uint64(5000) {
		s := Generate(seed)
		if !reflect.DeepEqual(s, Generate(seed)) {
			t.Fatalf("seed %d gives different schedules", seed)
		}
		for _, f := range s.Faults {
			if f.Kind == Reconnect || f.Kind == Sigcont {
				continue
			}
			if f.Length < 500*ms || f.Length > 20*time.Second || (s.Phase+f.End()-SessionTTL).Abs() < expiryMargin {
				t.Errorf("seed %d: %v", seed, s)
			}
		}
	}
}

func TestTheDefaultSeedsHaveEveryKindInBothStyles(t *testing.T) {
	seen := map[Style]map[Kind]bool{Watch: {}, Poll: {}}
	for seed := range uint64(100) {
		s := Generate(seed + 1)
		for _, f := range s.Faults {
			seen[s.Style][f.Kind] = true
		}
	}
	for _, kind := range firstKinds {
		if !seen[Watch][kind] || !seen[Poll][kind] {
			t.Errorf("%s is missing in a style", kind)
		}
	}
	if !seen[Watch][Sigcont] && !seen[Poll][Sigcont] {
		t.Error("no schedule sends SIGCONT")
	}
}
