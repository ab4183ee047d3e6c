// Command shards measures the longest wait of a sharded service's caller, on a Quorate pool and on etcd.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"quorate/tests/scheduler/testbed"
)

const (
	shardCount          = 1000
	shortLoad, longLoad = 200 * time.Millisecond, 5 * time.Second
)

var shardKeys = func() (keys []string) {
	for i := range shardCount {
		keys = append(keys, fmt.Sprint("shard-", i))
	}
	return keys
}()

type design struct {
	Name                  string
	OnEtcd, AllowsOverlap bool
	Copies                int
	// The caller also tries the worker that has the copy.
	TriesSecond bool
}

var designs = []design{
	{Name: "quorate", Copies: 1, AllowsOverlap: true},
	{Name: "quorate-strict", Copies: 1},
	{Name: "etcd", OnEtcd: true},
	{Name: "etcd-preloaded", OnEtcd: true, Copies: 1},
	{Name: "etcd-second", OnEtcd: true, Copies: 1, TriesSecond: true},
}

type setup struct {
	design
	Load             time.Duration
	Server           []string
	Fault, Directory string
}

type workerConfig struct {
	design
	Load    time.Duration
	Address string
	Store   []string
}

func main() {
	log.SetFlags(log.Lmicroseconds | log.LUTC)
	var err error
	switch {
	case testbed.HasRole("measure"):
		err = testbed.WithConfig(measure)
	case testbed.HasRole("worker"):
		err = testbed.WithConfig(runWorker)
	default:
		err = withFlags()
	}
	if err != nil {
		log.Fatal(err)
	}
}

func runWorker(c workerConfig) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if c.OnEtcd {
		return runEtcdWorker(ctx, c)
	}
	return runQuorateWorker(ctx, c)
}

func withFlags() error {
	quorate := flag.String("quorate", "quorate", "Quorate's binary, from a release build")
	etcd := flag.String("etcd", "etcd", "the etcd binary")
	directory := flag.String("dir", "target/shards-bench", "the directory for data and logs")
	rounds := flag.Int("rounds", 3, "how often a kill and a power-off are measured")
	only := flag.String("only", "", "a regular expression that selects setups, such as quorate-5s-kill or etcd-preloaded-200ms")
	path := flag.String("json", "", "append the record to this file")
	commit := flag.String("commit", "", "the commit of Quorate's binary, for the record")
	flag.Parse()
	if flag.NArg() > 0 || *rounds < 1 {
		return errors.New("the command takes only flags, and -rounds must be at least 1")
	}
	selected, err1 := regexp.Compile(*only)
	version, err2 := exec.Command(*etcd, "--version").Output()
	err := errors.Join(err1, err2)
	if err != nil {
		return err
	}
	r := record{Commit: *commit, Date: time.Now().UTC().Format(time.DateOnly), Cores: runtime.NumCPU()}
	r.Etcd, _, _ = strings.Cut(strings.TrimPrefix(string(version), "etcd Version: "), "\n")
	for _, s := range setups(*rounds) {
		name := fmt.Sprint(s.Name, "-", s.Load, "-", s.Fault)
		if !selected.MatchString(name) {
			continue
		}
		s.Server, s.Directory = []string{*quorate, "serve"}, filepath.Join(*directory, name)
		if s.OnEtcd {
			s.Server = []string{*etcd}
		}
		measured, err := s.run()
		if err != nil {
			return fmt.Errorf("%w; see %s", err, s.Directory)
		}
		r.Rounds = append(r.Rounds, measured)
	}
	if len(r.Rounds) == 0 {
		return fmt.Errorf("no setup matches %q", *only)
	}
	fmt.Print(r.table())
	if *path != "" {
		err = r.appendTo(*path)
	}
	if slices.ContainsFunc(r.Rounds, func(r round) bool { return r.Failed > 0 }) {
		err = errors.Join(err, errors.New("calls have failed"))
	}
	return err
}

// To save time, the power-off and the default mode, which wait for the TTL, run only with the short load.
func setups(rounds int) (all []setup) {
	for _, d := range designs {
		for _, fault := range append(slices.Repeat([]string{kill, powerOff}, rounds), rollingRestart) {
			all = append(all, setup{design: d, Load: shortLoad, Fault: fault})
			if (d.OnEtcd || d.AllowsOverlap) && fault != powerOff {
				all = append(all, setup{design: d, Load: longLoad, Fault: fault})
			}
		}
	}
	return all
}

func (s setup) data() string { return filepath.Join(s.Directory, "data") }

func (s setup) run() (r round, err error) {
	if err := errors.Join(os.RemoveAll(s.Directory), os.MkdirAll(s.data(), 0o755)); err != nil {
		return r, err
	}
	err = testbed.Isolate(testbed.Command("measure", s), workerCount*settleTimeout, &r)
	return r, errors.Join(err, os.RemoveAll(s.data()))
}
