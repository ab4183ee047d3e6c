// Command scheduler measures a takeover of examples/scheduler at its client, beside active and standby on etcd.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"quorate/tests/scheduler/testbed"
)

func main() {
	log.SetFlags(log.Ltime | log.LUTC)
	var err error
	switch {
	case testbed.HasRole("measure"):
		err = testbed.WithConfig(measure)
	case testbed.HasRole("standby"):
		err = testbed.WithConfig(runStandby)
	default:
		err = withFlags()
	}
	if err != nil {
		log.Fatal(err)
	}
}

func withFlags() error {
	binaries := map[string]*string{
		onQuorate: flag.String("scheduler", "scheduler", "the example's binary, from a release build"),
		onEtcd:    flag.String("etcd", "etcd", "the etcd binary"),
	}
	binaries[onEtcdWatching] = binaries[onEtcd]
	directory := flag.String("dir", "target/scheduler-bench", "the directory for data and logs")
	small := flag.Int("small", 1000, "the number of jobs in the small state")
	large := flag.Int("large", 1_000_000, "the number of jobs in the large state")
	rounds := flag.Int("rounds", 5, "how often each fault is measured")
	path := flag.String("json", "", "append the record to this file")
	commit := flag.String("commit", "", "the commit of the example's binary, for the record")
	flag.Parse()
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	case *rounds < 1 || *small < 1000 || *large <= *small:
		return errors.New("-rounds must be at least 1, -small at least 1000, and -large above -small")
	case *path != "" && *commit == "":
		return errors.New("-json needs -commit")
	}
	if _, err := exec.LookPath(*binaries[onQuorate]); err != nil {
		return err
	}
	version, err := exec.Command(*binaries[onEtcd], "--version").Output()
	if err != nil {
		return err
	}
	r := record{Commit: *commit, Date: time.Now().UTC().Format(time.DateOnly), Cores: runtime.NumCPU()}
	r.Etcd, _, _ = strings.Cut(strings.TrimPrefix(string(version), "etcd Version: "), "\n")
	for _, system := range []string{onQuorate, onEtcd, onEtcdWatching} {
		for _, jobs := range []int{*small, *large} {
			s := setup{System: system, Binary: *binaries[system], Jobs: jobs, Rounds: *rounds}
			s.Directory = filepath.Join(*directory, fmt.Sprint(system, "-", jobs))
			results, err := s.run()
			if err != nil {
				return fmt.Errorf("%w; see %s", err, s.Directory)
			}
			r.Results = append(r.Results, results...)
		}
	}
	fmt.Print(r.table(*small, *large))
	if *path != "" {
		err = r.appendTo(*path)
	}
	return errors.Join(err, r.failures())
}

func (s setup) run() (results []result, err error) {
	if err := errors.Join(os.RemoveAll(s.Directory), os.MkdirAll(s.data(), 0o755)); err != nil {
		return nil, err
	}
	timeout := time.Duration(len(faults)*s.Rounds+2) * setupTimeout
	err = testbed.Isolate(testbed.Command("measure", s), timeout, &results)
	return results, errors.Join(err, os.RemoveAll(s.data()))
}
