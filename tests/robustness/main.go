// Command robustness runs etcd's robustness traffic against Quorate under faults, and lets etcd's checks evaluate each history.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
)

func main() {
	var err error
	// The program starts itself for each history.
	if len(os.Args) == 3 && os.Args[1] == "run" {
		err = runInside(os.Args[2])
	} else {
		err = withFlags()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "robustness:", err)
		os.Exit(1)
	}
}

func withFlags() error {
	var s suite
	flag.StringVar(&s.quorate, "quorate", "quorate", "the quorate binary")
	flag.StringVar(&s.out, "out", "target/robustness", "the directory for the logs and records of failed histories")
	flag.Uint64Var(&s.seed, "seed", 1, "decides the faults")
	flag.IntVar(&s.parallel, "parallel", min(runtime.NumCPU(), 4), "how many histories run at once")
	flag.BoolVar(&s.keep, "keep", false, "also keep the logs of histories that pass")
	first := flag.Int("first", 1, "the number of the first history, which decides its setup")
	histories := flag.Int("histories", 30, "how many histories run before those with planted bugs")
	flag.Parse()
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	case s.parallel < 1 || *first < 1 || *histories < 0:
		return errors.New("-parallel and -first must be at least 1, and -histories at least 0")
	case os.Geteuid() != 0:
		return errors.New("namespaces and cgroups need root")
	}
	for _, program := range []string{s.quorate, "ip", "nft", "unshare"} {
		if _, err := exec.LookPath(program); err != nil {
			return err
		}
	}
	return s.run(*first, *histories)
}
