package check

import (
	"maps"
	"slices"
	"testing"
	"time"
)

const s = time.Second

var (
	old  = Run{Worker: "a", Shard: "0", Token: 5, Start: 1 * s}
	next = Run{Worker: "b", Shard: "0", Token: 6, Start: 10 * s}
)

func expect(t *testing.T, name string, events []Event, commits []Commit, broken ...Rule) {
	t.Helper()
	violations := Check(History{Events: events, Commits: commits, TTL: 3 * s}).Violations
	if !slices.Equal(slices.Sorted(maps.Keys(violations)), broken) {
		t.Errorf("%s: expected %v, got %v", name, broken, violations)
	}
}

// job returns the commits of a job that these runs claim in turn, and that the last one finishes.
func job(id, payload string, owners ...Run) []Commit {
	commits := []Commit{{ID: id, Payload: payload, Leader: 1}}
	for _, run := range owners {
		commits = append(commits, Commit{ID: id, Payload: payload, Leader: 1, Owner: run.Token})
	}
	return append(commits, Commit{ID: id, Deleted: true})
}

func claimed(id, payload string, run Run) Event {
	return Event{Kind: Claimed, ID: id, Payload: payload, Run: run}
}

func TestJobs(t *testing.T) {
	accepted, ran, commits := Event{Kind: Accepted, ID: "1", Payload: "x"}, claimed("1", "x", old), job("1", "x", old)
	expect(t, "finished", []Event{accepted, ran}, commits)
	expect(t, "unknown outcome", []Event{ran}, commits)
	expect(t, "not committed", []Event{accepted}, nil, LostJob)
	expect(t, "another call's id", []Event{{Kind: Accepted, ID: "1", Payload: "y"}, ran}, commits, LostJob)
	expect(t, "overwritten", []Event{ran}, slices.Concat(job("1", "y")[:1], commits), LostJob)
	expect(t, "not run", []Event{accepted}, job("1", "x"), LostJob)
	expect(t, "not finished", []Event{accepted, ran}, commits[:2], LostJob)
	expect(t, "two ids", []Event{ran, claimed("2", "x", old)}, slices.Concat(commits, job("2", "x", old)), AcceptedTwice)
	expect(t, "false rejection", []Event{{Kind: Rejected, Payload: "x"}, ran}, commits, AcceptedTwice)
	expect(t, "failed call", []Event{{Kind: CallFailed}}, nil, FailedCall)
}

func TestClaims(t *testing.T) {
	first, second, commits := claimed("1", "x", old), claimed("1", "x", next), job("1", "x", old, next)
	cancelled := Event{Kind: ClaimCancelled, Run: old}
	expect(t, "not received", []Event{second}, commits, LostClaim)
	expect(t, "cancelled", []Event{cancelled, second}, commits)
	expect(t, "killed", []Event{{Kind: Started, Run: old}, {Kind: Killed, Host: "a"}, second}, commits)
	expect(t, "a later call was cancelled", []Event{claimed("2", "y", old), cancelled, second},
		slices.Concat(commits, job("2", "y", old)), LostClaim)
	expect(t, "not committed", []Event{first, second}, job("1", "x", next), LostClaim)
	expect(t, "received twice", []Event{first, second, second}, commits, LostClaim)
	expect(t, "former owner", []Event{first, {Kind: ClaimRejected, Run: old}, second}, commits)
	expect(t, "owner again", []Event{{Kind: ClaimRejected, Run: old}, first, second}, commits, LostClaim)
	expect(t, "taken over", []Event{first, second, {Kind: FinishRejected, ID: "1", Run: old}}, commits)
	expect(t, "owner rejected", []Event{first, second, {Kind: FinishRejected, ID: "1", Run: next}}, commits, LostClaim)
}

func TestLeaders(t *testing.T) {
	expect(t, "in order", nil, []Commit{{Leader: 1}, {Leader: 2}, {Leader: 2}})
	expect(t, "late write", nil, []Commit{{Leader: 1}, {Leader: 2}, {Leader: 1}}, DeposedLeader)
	expect(t, "shared token", []Event{
		{Kind: Accepted, ID: "1", Payload: "x", Host: "replica1"}, claimed("1", "x", old),
		{Kind: Accepted, ID: "2", Payload: "y", Host: "replica2"}, claimed("2", "y", old),
	}, slices.Concat(job("1", "x", old), job("2", "y", old)), DeposedLeader)
}

func TestOverlaps(t *testing.T) {
	with := func(events ...Event) []Event {
		return append([]Event{{Kind: Started, Run: old}, {Kind: Started, Run: next}}, events...)
	}
	ended := func(at time.Duration) Event { return Event{Kind: Ended, Run: old, At: at} }
	frozen := func(host string, from, to, end time.Duration) []Event {
		return with(Event{Kind: Frozen, Host: host, At: from}, Event{Kind: Thawed, Host: host, At: to}, ended(end))
	}
	expect(t, "handed over", with(ended(9*s)), nil)
	expect(t, "killed", with(Event{Kind: Killed, Host: "a", At: 9 * s}), nil)
	expect(t, "late", with(ended(10*s+1)), nil, Overlap)
	expect(t, "never ended", with(), nil, Overlap)
	expect(t, "frozen", frozen("a", 7*s, 12*s, 12*s+s/2), nil)
	expect(t, "works on after the thaw", frozen("a", 7*s, 12*s, 14*s), nil, Overlap)
	expect(t, "replaced too soon", frozen("a", 9*s+s/2, 12*s, 12*s), nil, Overlap)
	expect(t, "another host was frozen", frozen("c", 7*s, 12*s, 12*s), nil, Overlap)
}

func TestStore(t *testing.T) {
	lower := next
	lower.Token = 1
	expect(t, "fenced", []Event{{Kind: Stored, Run: old}, {Kind: Stored, Run: next}, {Kind: Fenced, Run: old}}, nil)
	expect(t, "not fenced", []Event{{Kind: Stored, Run: next}, {Kind: Stored, Run: old}}, nil, StaleWrite)
	expect(t, "the token fell", []Event{{Kind: Stored, Run: old}, {Kind: Fenced, Run: lower}}, nil, NewestFenced)
}
