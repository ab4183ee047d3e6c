package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	quorate "quorate/clients/go"
)

// changePolicy reads settings as JSON, and prints the resulting policy in the order of pool_policy.proto.
func changePolicy(pool *quorate.Pool) {
	var given map[string]float64
	check(json.NewDecoder(os.Stdin).Decode(&given))
	var settings []quorate.PolicySetting
	for name, value := range given {
		count, duration := uint64(value), time.Duration(value*float64(time.Second))
		settings = append(settings, map[string]quorate.PolicySetting{
			"load_deadline":           quorate.LoadDeadline(duration),
			"move_budget_percent":     quorate.MoveBudgetPercent(count),
			"max_items_per_worker":    quorate.MaxItemsPerWorker(count),
			"restart_grace":           quorate.RestartGrace(duration),
			"standbys":                quorate.Standbys(count),
			"set_aside_after_crashes": quorate.SetAsideAfterCrashes(count),
			"prepared_updates":        quorate.PreparedUpdates(count != 0),
		}[name])
	}
	check(pool.SetPolicy(context.Background(), settings...))
	p, err := pool.Policy(context.Background())
	check(err)
	prepared := 0
	if p.PreparedUpdates {
		prepared = 1
	}
	fmt.Println(p.LoadDeadline.Milliseconds(), p.MoveBudgetPercent, p.MaxItemsPerWorker, p.RestartGrace.Milliseconds(), p.Standbys,
		p.SetAsideAfterCrashes, prepared)
}
