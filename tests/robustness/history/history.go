// Package history records one history and checks it. It needs network, mount and PID namespaces of its own, whose end cleans up.
package history

import (
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os/exec"
	"time"

	"quorate/tests/robustness/planted"
	"quorate/tests/schedules/hosts"
)

// waitTimeout only ends a run that hangs. No check depends on speed.
const waitTimeout = time.Minute

// Setup is what differs between histories.
type Setup struct {
	Replicas               int
	Kubernetes, Proxy, TLS bool
	// Bug takes the place of the faults.
	Bug planted.Bug
}

func (s Setup) String() string {
	text := "etcd's traffic"
	if s.Kubernetes {
		text = "Kubernetes' traffic"
	}
	text += fmt.Sprintf(", %d replicas", s.Replicas)
	if s.Proxy {
		text += ", proxy"
	}
	if s.TLS {
		text += ", TLS"
	}
	if s.Bug != "" {
		text += ", planted " + string(s.Bug)
	}
	return text
}

type Config struct {
	Setup              Setup
	Seed               uint64
	Quorate, Directory string
	Cgroup             hosts.Cgroup
}

// Run leaves the logs in the directory. After a failed check, it also leaves the clients' records and the replicas' data.
func Run(config Config) (counts Counts, err error) {
	log.SetFlags(log.Lmicroseconds | log.LUTC)
	c, err := newCluster(config)
	if err != nil {
		return counts, err
	}
	defer func() { err = errors.Join(err, c.saveLogs()) }()
	if err := c.start(); err != nil {
		return counts, err
	}
	endpoints := c.clientEndpoints()
	if config.Setup.Bug != "" {
		// The relay listens on loopback, which is down in a new namespace.
		if err := exec.Command("ip", "link", "set", "lo", "up").Run(); err != nil {
			return counts, err
		}
		if endpoints, err = planted.Relay(config.Setup.Bug, endpoints); err != nil {
			return counts, err
		}
	}
	load, err := startTraffic(config.Setup, endpoints)
	if err != nil {
		return counts, err
	}
	random := rand.New(rand.NewPCG(config.Seed, 0))
	var faults []fault
	if config.Setup.Bug == "" {
		faults = drawFaults(random)
	} else if err := c.awaitWrites(planted.Revisions); err != nil {
		return counts, err
	}
	for _, f := range faults {
		if err := c.inject(f, random); err != nil {
			return counts, fmt.Errorf("%s: %w", f.name, err)
		}
	}
	reports, err := load.finish()
	if err != nil {
		return counts, err
	}
	if err := c.stop(); err != nil {
		return counts, err
	}
	counts = count(reports)
	counts.Faults = len(faults)
	return counts, errors.Join(counts.checkCoverage(), check(config, reports, c.dataDirectories()))
}
