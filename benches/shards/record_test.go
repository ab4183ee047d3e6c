package main

import (
	"strings"
	"testing"
)

func TestTheTableComparesWithTheBestPeerAndHidesNoFailure(t *testing.T) {
	r := record{Rounds: []round{
		{Design: "quorate", Longest: 90}, {Design: "quorate", Longest: 500, WaitedForLoad: 2}, {Design: "quorate", Longest: 100},
		{Design: "etcd", Longest: 7000}, {Design: "etcd-preloaded", Longest: 2000}, {Design: "etcd-second", Longest: 10},
	}}
	for i := range r.Rounds {
		r.Rounds[i].Load, r.Rounds[i].Fault = 5, kill
	}
	for failed, want := range map[int]string{0: "| 100 ms (2) | - | 7000 ms | 2000 ms | 10 ms | 0.10 |", 3: "| 3 calls failed | - | 7000 ms | 2000 ms | 10 ms | - |"} {
		if r.Rounds[1].Failed = failed; !strings.Contains(r.table(), want) {
			t.Errorf("%s lacks %s", r.table(), want)
		}
	}
}
