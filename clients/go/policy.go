package quorate

import (
	"context"
	"time"

	"quorate/clients/go/internal/wire"
)

const policiesService = "/quorate.v1.PoolPolicies/"

// Policy holds the limits within which a pool's items are placed. The function of the same name describes each field.
type Policy struct {
	Standbys, MoveBudgetPercent, MaxItemsPerWorker uint64
	LoadDeadline, RestartGrace                     time.Duration
	SetAsideAfterCrashes                           uint64
	PreparedUpdates                                bool
}

// PolicySetting changes one field of a [Policy]. A value of zero selects the field's default.
type PolicySetting interface{ apply(*wire.PoolPolicy) }

type policySetting func(*wire.PoolPolicy)

func (s policySetting) apply(policy *wire.PoolPolicy) { s(policy) }

// Standbys sets the number of prepared copies of each item, from 0 to 2. Only [Worker.RunPrepared] takes copies.
func Standbys(count uint64) PolicySetting {
	return policySetting(func(p *wire.PoolPolicy) { p.Standbys = &count })
}

// MoveBudgetPercent sets the share of the items that moves may keep out of service.
func MoveBudgetPercent(percent uint64) PolicySetting {
	return policySetting(func(p *wire.PoolPolicy) { p.MoveBudgetPercent = &percent })
}

// MaxItemsPerWorker sets the number of items at which a worker gets no more.
func MaxItemsPerWorker(count uint64) PolicySetting {
	return policySetting(func(p *wire.PoolPolicy) { p.MaxItemsPerWorker = &count })
}

// LoadDeadline sets how long a worker may load without finishing an item or reporting progress.
func LoadDeadline(deadline time.Duration) PolicySetting {
	return policySetting(func(p *wire.PoolPolicy) { p.LoadDeadlineMs = policyMillis(deadline) })
}

// RestartGrace sets how long a worker that allows an overlap keeps its items after its connection has closed.
func RestartGrace(grace time.Duration) PolicySetting {
	return policySetting(func(p *wire.PoolPolicy) { p.RestartGraceMs = policyMillis(grace) })
}

// SetAsideAfterCrashes sets the count of crashes at which the item with the single highest count is set aside. It needs
// feature level 14.
func SetAsideAfterCrashes(count uint64) PolicySetting {
	return policySetting(func(p *wire.PoolPolicy) { p.SetAsideAfterCrashes = &count })
}

// PreparedUpdates sets whether an owner serves the old payload until another worker has prepared the new one. It needs
// feature level 14.
func PreparedUpdates(on bool) PolicySetting {
	return policySetting(func(p *wire.PoolPolicy) { p.PreparedUpdates = &on })
}

// policyMillis rounds up, so that only zero selects the default. The leader rejects a negative duration as too long.
func policyMillis(duration time.Duration) *uint64 {
	var millis uint64
	if duration != 0 {
		millis = uint64(duration-1)/uint64(time.Millisecond) + 1
	}
	return &millis
}

// SetPolicy changes the given fields of the pool's policy together, and keeps the others. It needs feature level 13.
func (p *Pool) SetPolicy(ctx context.Context, settings ...PolicySetting) error {
	request := &wire.SetPoolPolicyRequest{Pool: p.name, Policy: &wire.PoolPolicy{}}
	for _, setting := range settings {
		setting.apply(request.Policy)
	}
	return p.conn.Invoke(ctx, policiesService+"SetPoolPolicy", request, &wire.Empty{})
}

// Policy returns the policy in effect.
func (p *Pool) Policy(ctx context.Context) (Policy, error) {
	response := &wire.GetPoolPolicyResponse{}
	err := p.conn.Invoke(ctx, policiesService+"GetPoolPolicy", &wire.GetPoolPolicyRequest{Pool: p.name}, response)
	policy := response.Policy
	return Policy{
		Standbys: policy.GetStandbys(), MoveBudgetPercent: policy.GetMoveBudgetPercent(), MaxItemsPerWorker: policy.GetMaxItemsPerWorker(),
		LoadDeadline: time.Duration(policy.GetLoadDeadlineMs()) * time.Millisecond,
		RestartGrace: time.Duration(policy.GetRestartGraceMs()) * time.Millisecond,

		SetAsideAfterCrashes: policy.GetSetAsideAfterCrashes(),
		PreparedUpdates:      policy.GetPreparedUpdates(),
	}, err
}
