package quorate

import (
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
