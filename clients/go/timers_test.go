package quorate

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestTheTimersAreThoseOfTheManual(t *testing.T) {
	own := map[string]any{
		"probe_after":     probeAfter,
		"patience":        patience,
		"patience_max":    patienceMax,
		"timeout":         timeout,
		"timer_slack":     timerSlack,
		"redial_min":      redialMin,
		"redial":          redial,
		"redial_max":      redialMax,
		"idle_max":        idleMax,
		"seed_wait":       seedWait,
		"login_pause":     loginPause,
		"login_pause_max": loginPauseMax,
		"keepalive":       fmt.Sprint("TTL/", keepaliveDivisor),
		"stream_silence":  fmt.Sprint("TTL/", streamSilenceDivisor),
	}
	page, err := os.ReadFile("../../docs/internals/client-protocol.md")
	equal(t, err, nil)
	_, section, _ := strings.Cut(string(page), "\n## Timers\n")
	section, _, _ = strings.Cut(section, "\n## ")
	documented := map[string]string{}
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\|([^|]+)").FindAllStringSubmatch(section, -1) {
		documented[row[1]] = strings.ReplaceAll(row[2], " ", "")
	}
	equal(t, fmt.Sprint(own), fmt.Sprint(documented))
}

func TestAStarvedClientWaitsAgainButNotForever(t *testing.T) {
	for lateWaits, want := range map[int]string{0: "[2s]", 1: "[2s 500ms]", 100: "[2s 500ms 500ms 500ms 500ms]"} {
		var waits []time.Duration
		extendWhileStarved(2*time.Second, func(delay time.Duration) time.Duration {
			if waits = append(waits, delay); len(waits) <= lateWaits {
				return delay + time.Second
			}
			return delay
		})
		equal(t, fmt.Sprint(waits), want)
	}
}

func TestRedialsAreRareWhileAnotherReplicaResponds(t *testing.T) {
	for responds, want := range map[bool]string{true: "[20ms 5s 10s 20s 30s 30s 30s]", false: "[20ms 40ms 80ms 160ms 320ms 640ms 1s]"} {
		var delays []time.Duration
		for delay := nextRedial(0, responds); len(delays) < 7; delay = nextRedial(delay, responds) {
			delays = append(delays, delay)
		}
		equal(t, fmt.Sprint(delays), want)
	}
}
