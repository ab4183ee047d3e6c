// Command scheduler runs examples/scheduler under kills, freezes and partitions, and checks its guarantees.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"quorate/tests/scheduler/check"
	"quorate/tests/scheduler/testbed"
)

const controlFaults = 40

func main() {
	log.SetFlags(log.Lmicroseconds | log.LUTC)
	var err error
	switch {
	case testbed.HasRole("drill"):
		err = testbed.WithConfig(runDrill)
	case testbed.HasRole("worker"):
		err = testbed.WithConfig(runWorker)
	default:
		err = withFlags()
	}
	if err != nil {
		log.Fatal(err)
	}
}

func withFlags() error {
	binary := flag.String("scheduler", "scheduler", "the example's binary")
	out := flag.String("out", "target/scheduler-faults", "the directory for logs and histories")
	names := flag.String("runs", "three,five,three-standbys,five-standbys,control", "which runs to make")
	faults := flag.Int("faults", 100, "the number of faults in each run but the control")
	seed := flag.Uint64("seed", 1, "decides the order and the length of the faults")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	}
	if _, err := exec.LookPath(*binary); err != nil {
		return err
	}
	var configs []drillConfig
	for name := range strings.SplitSeq(*names, ",") {
		config, known := map[string]drillConfig{
			"three":          {Replicas: 3, Faults: *faults},
			"five":           {Replicas: 5, Faults: *faults},
			"three-standbys": {Replicas: 3, Faults: *faults, Standbys: 1},
			"five-standbys":  {Replicas: 5, Faults: *faults, Standbys: 2},
			"control":        {Replicas: 3, Faults: controlFaults, Control: true},
		}[name]
		if !known {
			return fmt.Errorf("-runs: %q is not three, five, three-standbys, five-standbys or control", name)
		}
		config.Scheduler, config.Seed, config.Directory = *binary, *seed, filepath.Join(*out, name)
		configs = append(configs, config)
	}
	for _, config := range configs {
		if err := run(config); err != nil {
			return fmt.Errorf("%w\nsee %s", err, config.Directory)
		}
	}
	return nil
}

func run(config drillConfig) error {
	if err := errors.Join(os.RemoveAll(config.Directory), os.MkdirAll(config.Directory, 0o755)); err != nil {
		return err
	}
	var r check.Result
	if err := testbed.Isolate(testbed.Command("drill", config), time.Duration(config.Faults+5)*recoveryTimeout, &r); err != nil {
		return err
	}
	fmt.Printf("%s: %d faults, %d leaders, %d jobs, %d claims, %d owners (%d promoted, %d replaced while frozen), %d writes stored, %d fenced\n",
		filepath.Base(config.Directory), config.Faults, r.Leaders, r.Jobs, r.Claims, r.Runs, r.Promotions, r.FrozenOverlaps, r.Stored, r.Fenced)
	var errs []error
	for _, rule := range check.Rules {
		violations := r.Violations[rule]
		fmt.Printf("  %-15s %d\n", rule, len(violations))
		if config.Control && len(violations) == 0 {
			errs = append(errs, fmt.Errorf("%s did not catch the control", rule))
		} else if !config.Control && len(violations) > 0 {
			errs = append(errs, fmt.Errorf("%s:\n  %s", rule, strings.Join(violations[:min(len(violations), 10)], "\n  ")))
		}
	}
	if !config.Control && (r.Leaders <= config.Faults/4 || r.Fenced == 0) {
		errs = append(errs, errors.New("the run shows too little: it needs more changes of the leader, and a fenced write"))
	}
	if config.Standbys > 0 && r.Promotions <= config.Faults/10 {
		errs = append(errs, errors.New("the run shows too little: it needs more promoted standbys"))
	}
	return errors.Join(errs...)
}
