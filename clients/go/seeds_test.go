package quorate

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestSeedsAreReadAsInTheOtherClients(t *testing.T) {
	table, err := os.ReadFile("../../crates/client/tests/seeds.txt")
	equal(t, err, nil)
	examples := regexp.MustCompile(`(?m)^(\w+)\|(.*)\|(.*)$`).FindAllStringSubmatch(string(table), -1)
	equal(t, len(examples) > 0, true)
	for _, cells := range examples {
		addresses, err := parseSeeds([]string{strings.ReplaceAll(cells[2], `\n`, "\n")}, cells[1] == "tls")
		if err != nil {
			addresses = []string{"invalid"}
		}
		if got := strings.Join(addresses, " "); got != cells[3] {
			t.Errorf("%s: got %s", cells[0], got)
		}
	}
}

func TestSeedsChooseAClusterAsInTheOtherClients(t *testing.T) {
	table, err := os.ReadFile("../../crates/client/tests/seed_votes.txt")
	equal(t, err, nil)
	examples := regexp.MustCompile(`(?m)^(\w+)\|(.*)\|(.*)$`).FindAllStringSubmatch(string(table), -1)
	equal(t, len(examples) > 0, true)
	for _, cells := range examples {
		vote := newSeedVote(strings.Split(cells[1], ""))
		for event := range strings.FieldsSeq(cells[2]) {
			if seed, cluster, isResponse := strings.Cut(event, "="); isResponse {
				vote.record(seed, strings.TrimPrefix(cluster, "0"))
			} else {
				vote.endWait()
			}
		}
		results := map[error]string{nil: vote.chosen, errNoMajority: "none", errOverruled: "overruled"}
		if got := results[vote.check(vote.chosen)]; got != cells[3] {
			t.Errorf("%s: got %s", cells[0], got)
		}
	}
}

func TestTheFirstSeedWaitsForTheOthers(t *testing.T) {
	vote, first := newSeedVote([]string{"a", "b", "c"}), make(chan error)
	// With a tie, the result does not depend on when the wait ends.
	vote.record("b", "01")
	vote.record("a", "02")
	go func() { first <- vote.admit(context.Background(), "a", []byte{2}) }()
	equal(t, vote.admit(context.Background(), "c", []byte{1}), nil)
	equal(t, <-first != nil, true)

	// Silent seeds only delay the start.
	equal(t, newSeedVote([]string{"a", "b", "c"}).admit(context.Background(), "a", []byte{1}), nil)
}
