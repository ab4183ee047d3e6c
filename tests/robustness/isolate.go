package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"quorate/tests/robustness/history"
	"quorate/tests/schedules/hosts"
)

const historyTimeout = 10 * time.Minute

// outcome is passed in a file, because etcd's checks print to the standard output.
type outcome struct {
	Counts  history.Counts
	Failure string
}

func outcomePath(config history.Config) string {
	return filepath.Join(config.Directory, "outcome.json")
}

// isolate runs one history in new namespaces, which have no link to any other network.
func isolate(ctx context.Context, config history.Config) (counts history.Counts, err error) {
	self, err := os.Executable()
	if err != nil {
		return counts, err
	}
	parent, err := hosts.OwnCgroup()
	if err != nil {
		return counts, err
	}
	if config.Cgroup, err = parent.Child(fmt.Sprintf("robustness-%d-%s", os.Getpid(), filepath.Base(config.Directory))); err != nil {
		return counts, err
	}
	defer func() { err = errors.Join(err, config.Cgroup.Remove()) }()
	log, err := os.Create(filepath.Join(config.Directory, "run.log"))
	if err != nil {
		return counts, err
	}
	defer log.Close()
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	encoded, _ := json.Marshal(config)
	command := hosts.Isolated(ctx, self, "run", string(encoded))
	command.Stdout, command.Stderr = log, log
	if err := command.Run(); err != nil {
		return counts, errors.Join(err, ctx.Err())
	}
	if encoded, err = os.ReadFile(outcomePath(config)); err != nil {
		return counts, err
	}
	var result outcome
	if err = json.Unmarshal(encoded, &result); err == nil && result.Failure != "" {
		err = errors.New(result.Failure)
	}
	return result.Counts, err
}

// runInside is the process that isolate starts.
func runInside(encodedConfig string) error {
	var config history.Config
	if err := json.Unmarshal([]byte(encodedConfig), &config); err != nil {
		return err
	}
	counts, err := history.Run(config)
	result := outcome{Counts: counts}
	if err != nil {
		result.Failure = err.Error()
	}
	encoded, _ := json.Marshal(result)
	return os.WriteFile(outcomePath(config), encoded, 0o644)
}
