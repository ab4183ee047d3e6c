package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	pb "quorate/examples/scheduler/go/schedulerpb"
)

// scripted responds after 1 ms. Leader 2 takes over with call 9, and `stalls` delays calls by their number.
type scripted struct {
	grpc.ClientConnInterface
	stalls map[int]time.Duration
	// The leader that accepted the oldest job.
	oldest uint64
	calls  int
}

func (s *scripted) Invoke(ctx context.Context, _ string, _, response any, _ ...grpc.CallOption) error {
	s.calls++
	time.Sleep(max(s.stalls[s.calls], time.Millisecond))
	switch response := response.(type) {
	case *pb.SubmitResponse:
		response.Id, _ = newJob(uint64(min(1+s.calls/9, 2)), 0, "")
	case *pb.ClaimResponse:
		response.Id, _ = newJob(s.oldest, 0, "")
	}
	return ctx.Err()
}

func TestLongestGap(t *testing.T) {
	type stalls = map[int]time.Duration
	for name, test := range map[string]struct {
		server scripted
		// Zero if the round must fail.
		gap time.Duration
	}{
		"slow warm-up":         {scripted{stalls: stalls{2: 5 * time.Second, 9: time.Second}}, time.Second},
		"stall after takeover": {scripted{stalls: stalls{9: time.Second, 30: 2 * time.Second}}, 2 * time.Second},
		"no recovery":          {scripted{stalls: stalls{9: time.Hour}}, 0},
		"lost state":           {scripted{oldest: 2}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), roundTimeout)
			defer cancel()
			p := probe{client: pb.NewSchedulerClient(&test.server)}
			if err := p.cycle(ctx); err != nil {
				t.Fatal(err)
			}
			if gap, err := p.longestGap(ctx, true); gap != test.gap || (err != nil) != (test.gap == 0) {
				t.Errorf("%s: %v, %v", name, gap, err)
			}
		})
	}
}

func TestOneFailedRoundFailsItsCell(t *testing.T) {
	var r record
	add := func(system string, jobs int, gaps ...time.Duration) {
		result := repeat(3, func() (gap time.Duration, err error) {
			if len(gaps) == 0 {
				return 0, errors.New("no takeover")
			}
			gap, gaps = gaps[0]*time.Millisecond, gaps[1:]
			return gap, nil
		})
		result.System, result.Jobs, result.Fault = system, jobs, kill
		r.Results = append(r.Results, result)
	}
	add(onQuorate, 1000, 90, 5, 10)
	add(onEtcd, 1000, 2000, 2000, 2000)
	add(onEtcdWatching, 1000, 1500, 1500, 1500)
	add(onQuorate, 2000, 5, 5)
	rows := "| kill | 1,000 | 10.0 ms | 2,000 ms | 1,500 ms | 150.0 |\n| kill | 2,000 | failed | not run | not run | - |\n"
	if table := r.table(1000, 2000); !strings.Contains(table, rows) || r.failures() == nil {
		t.Error(table, r.failures())
	}
}
