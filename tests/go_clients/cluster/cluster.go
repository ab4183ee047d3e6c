//go:build full

// Package cluster runs three replicas of Quorate or etcd on loopback for one test.
package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"quorate/tests/launcher"
)

// Timeout bounds every wait. Only a hang reaches it.
const Timeout = time.Minute

// Cluster is a running store.
type Cluster struct {
	launcher.Cluster
	// Endpoints are the addresses for clients: those of all replicas, or the proxy's.
	Endpoints []string

	t *testing.T
}

// Quorate starts an empty cluster of QUORATE_BINARY.
func Quorate(t *testing.T) *Cluster { return quorate(t, 0) }

// Proxy starts an empty cluster of QUORATE_BINARY behind `quorate proxy`.
func Proxy(t *testing.T) *Cluster { return quorate(t, 1) }

func quorate(t *testing.T, proxies int) *Cluster {
	return start(t, proxies, variable(t, "QUORATE_BINARY"), "serve", "--watch-progress-notify-interval=1s")
}

// Etcd starts an empty cluster of the etcd in QUORATE_ETCD_BIN.
func Etcd(t *testing.T) *Cluster {
	return start(t, 0, filepath.Join(variable(t, "QUORATE_ETCD_BIN"), "etcd"), "--experimental-watch-progress-notify-interval=1s", "--log-level=error")
}

// The processes are killed when the test ends, and a failed test prints their logs.
func start(t *testing.T, proxies int, server ...string) *Cluster {
	directory := t.TempDir()
	local, err := launcher.OnLoopback(directory, proxies, server...)
	require.NoError(t, err)
	c := &Cluster{local, local.EndpointsOf(0), t}
	t.Cleanup(func() {
		if err := launcher.Stop(syscall.SIGKILL, c.All()...); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			for _, p := range c.All() {
				text, _ := os.ReadFile(filepath.Join(directory, p.Name+".log"))
				t.Logf("%v:\n%s", p.Command, text)
			}
		}
	})
	require.NoError(t, launcher.Start(c.All()...))
	c.AwaitLeader()
	return c
}

// AwaitLeader waits until every process is ready, and returns the leader's index in Replicas.
func (c *Cluster) AwaitLeader() (index int) {
	for _, p := range c.All() {
		require.NoError(c.t, launcher.Await(Timeout, p.CheckReady))
	}
	require.NoError(c.t, launcher.Await(Timeout, func() error {
		leader, err := launcher.Leader(c.Replicas)
		index = slices.Index(c.Replicas, leader)
		return err
	}))
	return index
}

func variable(t *testing.T, name string) string {
	value := os.Getenv(name)
	require.NotEmpty(t, value, "set %s; see tests/go_clients/README.md", name)
	return value
}
