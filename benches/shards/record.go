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
	Commit string  `json:"commit"`
	Date   string  `json:"date"`
	Cores  int     `json:"cores"`
	Etcd   string  `json:"etcd"`
	Rounds []round `json:"rounds"`
}

type round struct {
	Design         string  `json:"design"`
	Load           float64 `json:"load_s"`
	Fault          string  `json:"fault"`
	Shards         int     `json:"victim_shards,omitempty"`
	Longest        float64 `json:"longest_ms"`
	RestartSeconds float64 `json:"restart_s,omitempty"`
	Calls          int     `json:"calls"`
	Failed         int     `json:"failed"`
	WaitedForLoad  int     `json:"waited_for_load"`
}

// cell describes the matching rounds. It returns the median of their longest waits, or 0 if there is none or a call failed.
func (r record) cell(design string, load float64, fault string) (text string, median float64) {
	var waits []float64
	var failed, waited int
	var restart float64
	for _, r := range r.Rounds {
		if r.Design == design && r.Load == load && r.Fault == fault {
			waits, failed, waited = append(waits, r.Longest), failed+r.Failed, waited+r.WaitedForLoad
			restart = max(restart, r.RestartSeconds)
		}
	}
	switch {
	case len(waits) == 0:
		return "-", 0
	case failed > 0:
		return fmt.Sprintf("%d calls failed", failed), 0
	}
	slices.Sort(waits)
	median = (waits[(len(waits)-1)/2] + waits[len(waits)/2]) / 2
	if text = fmt.Sprintf("%.0f ms", median); waited > 0 {
		text += fmt.Sprintf(" (%d)", waited)
	}
	if restart > 0 {
		text += fmt.Sprintf(", in %.0f s", restart)
	}
	return text, median
}

func (r record) table() string {
	text := "| Fault | Load | Quorate, overlap allowed | Quorate, default | etcd | etcd, preloaded | etcd, second worker | The best etcd / Quorate |\n|---|--:|--:|--:|--:|--:|--:|--:|\n"
	for _, fault := range []string{kill, rollingRestart, powerOff} {
		for _, load := range []float64{shortLoad.Seconds(), longLoad.Seconds()} {
			if !slices.ContainsFunc(r.Rounds, func(r round) bool { return r.Load == load && r.Fault == fault }) {
				continue
			}
			cells, medians, ratio := make([]string, len(designs)), map[string]float64{}, "-"
			for i, d := range designs {
				cells[i], medians[d.Name] = r.cell(d.Name, load, fault)
			}
			if ours, theirs := medians["quorate"], min(medians["etcd"], medians["etcd-preloaded"], medians["etcd-second"]); ours > 0 && theirs > 0 {
				ratio = fmt.Sprintf("%.2f", theirs/ours)
			}
			text += fmt.Sprintf("| %s | %v s | %s | %s |\n", fault, load, strings.Join(cells, " | "), ratio)
		}
	}
	return text + "\nIn brackets: the calls of all rounds that waited for a load, if any did. A rolling restart also has its duration.\n"
}

func (r record) appendTo(path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(file).Encode(r), file.Close())
}
