package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"quorate/tests/robustness/history"
	"quorate/tests/robustness/planted"
)

type suite struct {
	quorate, out string
	seed         uint64
	parallel     int
	keep         bool

	mutex  sync.Mutex
	total  history.Counts
	failed []string
}

// setupOf gives eight consecutive histories every combination. Of the first 30, one uses TLS directly and one behind the proxy.
func setupOf(number int) history.Setup {
	setup := history.Setup{Replicas: 3, Kubernetes: number&1 != 0, Proxy: number&2 != 0, TLS: number%13 == 0}
	if number&4 != 0 {
		setup.Replicas = 5
	}
	return setup
}

func (s *suite) run(first, histories int) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	var running errgroup.Group
	running.SetLimit(s.parallel)
	for number := first; number < first+histories; number++ {
		running.Go(func() error {
			return s.runOne(ctx, fmt.Sprint("history-", number), setupOf(number), s.seed<<32+uint64(number))
		})
	}
	for _, bug := range []planted.Bug{planted.StaleRead, planted.DroppedEvent} {
		running.Go(func() error {
			return s.runOne(ctx, strings.ReplaceAll(string(bug), " ", "-"), history.Setup{Replicas: 3, Bug: bug}, 0)
		})
	}
	if err := running.Wait(); err != nil {
		return err
	}
	if len(s.failed) > 0 {
		return fmt.Errorf("failed: %s; see %s", strings.Join(s.failed, ", "), s.out)
	}
	fmt.Printf("%d histories passed, with %v. Both planted bugs were caught.\n", histories, s.total)
	return nil
}

// runOne returns an error only if the suite cannot continue.
func (s *suite) runOne(ctx context.Context, name string, setup history.Setup, seed uint64) error {
	directory := filepath.Join(s.out, name)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := errors.Join(os.RemoveAll(directory), os.MkdirAll(directory, 0o755)); err != nil {
		return err
	}
	start := time.Now()
	counts, err := isolate(ctx, history.Config{Setup: setup, Seed: seed, Quorate: s.quorate, Directory: directory})
	if ctx.Err() != nil {
		return errors.Join(context.Cause(ctx), os.RemoveAll(directory))
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	fmt.Printf("%s (%v), %.0f s: ", name, setup, time.Since(start).Seconds())
	switch {
	case err != nil:
		fmt.Println("FAILED:", err)
		s.failed = append(s.failed, name)
		return nil
	case setup.Bug != "":
		fmt.Println("caught")
	default:
		fmt.Println(counts)
		s.total.Add(counts)
	}
	if s.keep {
		return nil
	}
	return os.RemoveAll(directory)
}
