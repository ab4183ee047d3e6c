// Command schedules runs seeded fault schedules against etcd and against Quorate behind its proxy, and compares the outcomes.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"quorate/tests/schedules/client"
	"quorate/tests/schedules/run"
	"quorate/tests/schedules/schedule"
)

func main() {
	var err error
	// The program starts itself for each run and for each client.
	switch {
	case len(os.Args) == 3 && os.Args[1] == "run":
		err = withConfig(run.Main)
	case len(os.Args) == 3 && os.Args[1] == "client":
		err = withConfig(client.Main)
	default:
		err = withFlags()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "schedules:", err)
		os.Exit(1)
	}
}

func withConfig[T any](main func(T) error) error {
	var config T
	if err := json.Unmarshal([]byte(os.Args[2]), &config); err != nil {
		return err
	}
	return main(config)
}

func withFlags() error {
	var s suite
	flag.StringVar(&s.quorate, "quorate", "quorate", "the quorate binary")
	flag.StringVar(&s.etcd, "etcd", "etcd", "the etcd binary")
	flag.StringVar(&s.out, "out", "target/schedules", "the directory for logs and timelines")
	flag.IntVar(&s.parallel, "parallel", min(runtime.NumCPU(), 3), "how many schedules run at once, each on three setups")
	flag.BoolVar(&s.keep, "keep", false, "also keep the logs of seeds that pass")
	ranges := flag.String("seeds", "1-100", "seeds and inclusive ranges, such as 3,10-20")
	list := flag.Bool("list", false, "only print the schedules")
	flag.Parse()
	seeds, err := parseSeeds(*ranges)
	switch {
	case err != nil:
		return err
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	case s.parallel < 1:
		return errors.New("-parallel must be at least 1")
	case *list:
		for _, seed := range seeds {
			fmt.Printf("%4d  %v\n", seed, schedule.Generate(seed))
		}
		return nil
	case os.Geteuid() != 0:
		return errors.New("namespaces and cgroups need root")
	}
	for _, program := range []string{s.quorate, s.etcd, "ip", "nft", "unshare"} {
		if _, err := exec.LookPath(program); err != nil {
			return err
		}
	}
	return s.run(seeds)
}

func parseSeeds(text string) (seeds []uint64, err error) {
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 20)
		last, err2 := strconv.ParseUint(to, 10, 20)
		if err1 != nil || err2 != nil || last < first {
			return nil, fmt.Errorf("-seeds: %q is not a seed below 2^20 or a range such as 1-100", part)
		}
		for seed := first; seed <= last; seed++ {
			seeds = append(seeds, seed)
		}
	}
	slices.Sort(seeds)
	return slices.Compact(seeds), nil
}
