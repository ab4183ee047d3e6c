//go:build full

// Package cluster runs three replicas of Quorate or etcd on loopback for one test.
package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Timeout bounds every wait. Only a hang reaches it.
const Timeout = time.Minute

// Cluster is a running store.
type Cluster struct {
	Replicas []*Process
	// Endpoints are the addresses for clients: those of all replicas, or the proxy's.
	Endpoints []string

	t *testing.T
}

// Quorate starts an empty cluster of QUORATE_BINARY.
func Quorate(t *testing.T) *Cluster {
	members := []member{newMember(t), newMember(t), newMember(t)}
	var list []string
	for _, m := range members {
		list = append(list, fmt.Sprintf("%s=%s/%d/%d", m.name, m.endpoint(), m.peerPort, m.livenessPort))
	}
	return start(t, members, func(m member) []string {
		return []string{
			variable(t, "QUORATE_BINARY"), "serve", "--replicas", strings.Join(list, ","), "--bind", m.host, "--http", "off",
			"--watch-progress-notify-interval", "1s",
		}
	})
}

// Proxy starts an empty cluster of QUORATE_BINARY behind `quorate proxy`.
func Proxy(t *testing.T) *Cluster {
	c := Quorate(t)
	endpoint := newMember(t).endpoint()
	startProcess(t, endpoint, variable(t, "QUORATE_BINARY"), "proxy", "--listen", endpoint, "--seeds", strings.Join(c.Endpoints, ","))
	c.Endpoints = []string{endpoint}
	c.awaitReady(endpoint)
	return c
}

// Etcd starts an empty cluster of the etcd in QUORATE_ETCD_BIN.
func Etcd(t *testing.T) *Cluster {
	members := []member{newMember(t), newMember(t), newMember(t)}
	peerURL := func(m member) string { return fmt.Sprintf("http://%s:%d", m.host, m.peerPort) }
	var list []string
	for _, m := range members {
		list = append(list, m.name+"="+peerURL(m))
	}
	return start(t, members, func(m member) []string {
		return []string{
			filepath.Join(variable(t, "QUORATE_ETCD_BIN"), "etcd"), "--initial-cluster", strings.Join(list, ","),
			"--listen-client-urls", "http://" + m.endpoint(), "--advertise-client-urls", "http://" + m.endpoint(),
			"--listen-peer-urls", peerURL(m), "--initial-advertise-peer-urls", peerURL(m),
			"--experimental-watch-progress-notify-interval", "1s", "--log-level", "error",
		}
	})
}

func start(t *testing.T, members []member, command func(member) []string) *Cluster {
	c := &Cluster{t: t}
	for _, m := range members {
		args := append(command(m), "--name", m.name, "--data-dir", filepath.Join(t.TempDir(), "data"))
		c.Replicas = append(c.Replicas, startProcess(t, m.endpoint(), args...))
		c.Endpoints = append(c.Endpoints, m.endpoint())
	}
	c.AwaitLeader()
	return c
}

// AwaitLeader waits until every replica serves reads, and returns the leader's index in Replicas.
func (c *Cluster) AwaitLeader() int {
	leader := -1
	for deadline := time.Now().Add(Timeout); leader < 0; {
		require.True(c.t, time.Now().Before(deadline), "no replica is the leader")
		for i, replica := range c.Replicas {
			if status := c.awaitReady(replica.Endpoint); status.Leader == status.Header.MemberId {
				leader = i
			}
		}
	}
	return leader
}

func (c *Cluster) awaitReady(endpoint string) *clientv3.StatusResponse {
	// gRPC would wait for a second after a refused connection.
	require.Eventually(c.t, func() bool {
		connection, err := net.Dial("tcp", endpoint)
		return err == nil && connection.Close() == nil
	}, Timeout, 20*time.Millisecond, "%s does not listen", endpoint)

	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	require.NoError(c.t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), Timeout)
	defer cancel()
	_, err = client.Get(ctx, "health")
	require.NoError(c.t, err, endpoint)
	status, err := client.Status(ctx, endpoint)
	require.NoError(c.t, err, endpoint)
	return status
}

type member struct {
	name, host                         string
	clientPort, peerPort, livenessPort int
}

// Each member has its own loopback address, where no outgoing connection can take a port while the member is down.
func newMember(t *testing.T) member {
	host := fmt.Sprintf("127.%d.%d.%d", 1+rand.N(254), rand.N(256), rand.N(256))
	m := member{name: "m" + strings.ReplaceAll(host, ".", "-"), host: host}
	for _, port := range []*int{&m.clientPort, &m.peerPort, &m.livenessPort} {
		listener, err := net.Listen("tcp", host+":0")
		require.NoError(t, err)
		defer listener.Close()
		*port = listener.Addr().(*net.TCPAddr).Port
	}
	return m
}

func (m member) endpoint() string {
	return fmt.Sprintf("%s:%d", m.host, m.clientPort)
}

func variable(t *testing.T, name string) string {
	value := os.Getenv(name)
	require.NotEmpty(t, value, "set %s; see tests/go_clients/README.md", name)
	return value
}
