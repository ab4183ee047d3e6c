package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

type record struct {
	Commit  string   `json:"commit"`
	Date    string   `json:"date"`
	Cores   int      `json:"cores"`
	Etcd    string   `json:"etcd"`
	Results []result `json:"results"`
}

type result struct {
	System string    `json:"system"`
	Jobs   int       `json:"jobs"`
	Fault  fault     `json:"fault"`
	Gaps   []float64 `json:"gaps_ms"`
	// A result has either a median or a failure: the median of the rounds that recovered would flatter the system.
	Median float64 `json:"p50_ms,omitempty"`
	Failed string  `json:"failed,omitempty"`
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func (r record) find(system string, jobs int, f fault) result {
	for _, result := range r.Results {
		if result.System == system && result.Jobs == jobs && result.Fault == f {
			return result
		}
	}
	return result{}
}

func (r record) table(small, large int) string {
	var text strings.Builder
	text.WriteString("| Fault | Jobs | Embedded Quorate | etcd, loading at takeover | etcd, watching | Watching / Quorate |\n|---|--:|--:|--:|--:|--:|\n")
	for _, f := range faults {
		for _, jobs := range []int{small, large} {
			ours, loading, watching := r.find(onQuorate, jobs, f), r.find(onEtcd, jobs, f), r.find(onEtcdWatching, jobs, f)
			fmt.Fprintf(&text, "| %s | %s | %v | %v | %v | %s |\n", f, withCommas(jobs), ours, loading, watching, ratio(watching, ours))
		}
	}
	fmt.Fprintf(&text, "\nQuorate after a kill, the large state against the small one: %s\n",
		ratio(r.find(onQuorate, large, kill), r.find(onQuorate, small, kill)))
	return text.String()
}

func (r result) String() string {
	switch {
	case r.Failed != "":
		return "failed"
	case r.Median == 0:
		return "not run"
	case r.Median < 100:
		return fmt.Sprintf("%.1f ms", r.Median)
	}
	return withCommas(int(r.Median+0.5)) + " ms"
}

func ratio(a, b result) string {
	if a.Median == 0 || b.Median == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f", a.Median/b.Median)
}

func withCommas(n int) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%s,%03d", withCommas(n/1000), n%1000)
}

func (r record) failures() (err error) {
	for _, result := range r.Results {
		if result.Failed != "" {
			err = errors.Join(err, fmt.Errorf("%s, %d jobs, %s: %s", result.System, result.Jobs, result.Fault, result.Failed))
		}
	}
	return err
}

func (r record) appendTo(path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(file).Encode(r), file.Close())
}
