package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"quorate/tests/schedules/hosts"
	"quorate/tests/schedules/record"
	"quorate/tests/schedules/run"
	"quorate/tests/schedules/schedule"
)

const runTimeout = 5 * time.Minute

type suite struct {
	quorate, etcd, out string
	parallel           int
	keep               bool
	summary            summary
}

func (s *suite) run(seeds []uint64) error {
	interruptible, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	ctx, abort := context.WithCancelCause(interruptible)
	defer abort(nil)
	slots := make(chan struct{}, s.parallel)
	var running sync.WaitGroup
	for _, seed := range seeds {
		slots <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		running.Go(func() {
			if err := s.runSeed(ctx, seed); err != nil {
				abort(err)
			}
			<-slots
		})
		// A start takes the most CPU, so starts are spread out.
		time.Sleep(2 * time.Second)
	}
	running.Wait()
	return errors.Join(context.Cause(ctx), s.summary.print())
}

func (s *suite) runSeed(ctx context.Context, seed uint64) error {
	o := outcome{seed: seed, schedule: schedule.Generate(seed), directory: filepath.Join(s.out, fmt.Sprintf("seed-%d", seed))}
	if err := errors.Join(os.RemoveAll(o.directory), os.MkdirAll(o.directory, 0o755)); err != nil {
		return err
	}
	var running sync.WaitGroup
	for setup, result := range map[record.Setup]*record.Run{record.Etcd: &o.etcd, record.Fenced: &o.fenced, record.Unfenced: &o.unfenced} {
		config := run.Config{Setup: setup, Schedule: o.schedule, Store: s.quorate, Directory: filepath.Join(o.directory, string(setup))}
		if setup == record.Etcd {
			config.Store = s.etcd
		}
		running.Go(func() {
			if err := isolate(ctx, seed, config, result); err != nil {
				result.Setup, result.Invalid = setup, err.Error()
			}
		})
	}
	running.Wait()
	if ctx.Err() != nil {
		return os.RemoveAll(o.directory)
	}
	s.summary.add(o)
	if len(o.violations()) == 0 && !s.keep {
		return os.RemoveAll(o.directory)
	}
	return os.WriteFile(o.timelinePath(), []byte(o.timeline()), 0o644)
}

// isolate runs one setup in new namespaces, which have no link to any other network.
func isolate(ctx context.Context, seed uint64, config run.Config, result *record.Run) (err error) {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	parent, err := hosts.OwnCgroup()
	if err != nil {
		return err
	}
	if config.Cgroup, err = parent.Child(fmt.Sprintf("schedules-%d-%d-%s", os.Getpid(), seed, config.Setup)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, config.Cgroup.Remove()) }()
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	encoded, _ := json.Marshal(config)
	command := hosts.Isolated(ctx, self, "run", string(encoded))
	var messages strings.Builder
	command.Stderr = &messages
	output, err := command.Output()
	if err != nil {
		return fmt.Errorf("%w: %s", err, &messages)
	}
	return json.Unmarshal(output, result)
}
