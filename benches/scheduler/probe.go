package main

import (
	"context"
	"fmt"
	"time"

	pb "quorate/examples/scheduler/go/schedulerpb"
	"quorate/tests/scheduler/testbed"
)

// A stall that follows the new leader's first responses within this time still counts.
const afterTakeover = 250 * time.Millisecond

// tokens has the token of each shard's owner.
type tokens map[string]uint64

// probe submits, claims and finishes jobs, one call at a time, which keeps their number constant.
type probe struct {
	client pb.SchedulerClient
	tokens tokens
	// The leaders that accepted the job which was last submitted, and the one which was last claimed.
	leader, claimedFrom uint64
	responded           time.Time
	longest             time.Duration
}

// longestGap returns the longest time between two responses from now until shortly after the takeover, if one is expected.
func (p *probe) longestGap(ctx context.Context, takeover bool) (time.Duration, error) {
	p.longest = 0
	for old := p.leader; takeover && p.leader == old; {
		if err := p.cycle(ctx); err != nil {
			return 0, fmt.Errorf("no takeover: %w", err)
		}
	}
	if takeover && p.claimedFrom == p.leader {
		return 0, fmt.Errorf("leader %d does not know the older jobs", p.leader)
	}
	err := p.runFor(ctx, afterTakeover)
	return p.longest, err
}

func (p *probe) runFor(ctx context.Context, duration time.Duration) error {
	for start := time.Now(); ; {
		if err := p.cycle(ctx); err != nil || time.Since(start) > duration {
			return err
		}
	}
}

func (p *probe) cycle(ctx context.Context) error {
	submitted, err := p.client.Submit(ctx, &pb.SubmitRequest{Payload: payload})
	if err != nil {
		return err
	}
	p.onResponse()
	var number uint64
	if p.leader, number, err = parseID(submitted.Id); err != nil {
		return err
	}
	shard := fmt.Sprint(number % testbed.Shards)
	token := p.tokens[shard]
	job, err := p.client.Claim(ctx, &pb.ClaimRequest{Shard: shard, Token: token})
	if err != nil {
		return err
	}
	p.onResponse()
	if p.claimedFrom, _, err = parseID(job.Id); err != nil {
		return err
	}
	_, err = p.client.Finish(ctx, &pb.FinishRequest{Id: job.Id, Token: token})
	p.onResponse()
	return err
}

func (p *probe) onResponse() {
	now := time.Now()
	p.longest, p.responded = max(p.longest, now.Sub(p.responded)), now
}
