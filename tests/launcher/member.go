// Package launcher starts clusters of Quorate or etcd for the Go tests and benchmarks.
//
// It uses only the standard library, because its users need different versions of etcd's client.
package launcher

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
)

// Member is the name and the addresses of a replica or a proxy.
type Member struct {
	Name, Address                      string
	clientPort, peerPort, livenessPort int
}

// At returns a member with the default ports.
func At(name, address string) Member { return Member{name, address, 2379, 2380, 2382} }

// Endpoint is the address for clients.
func (m Member) Endpoint() string { return fmt.Sprintf("%s:%d", m.Address, m.clientPort) }

func (m Member) peerURL() string { return fmt.Sprintf("http://%s:%d", m.Address, m.peerPort) }

func (m Member) member() Member { return m }

// Node is any type that embeds a Member.
type Node interface{ member() Member }

func Endpoints[N Node](nodes []N) (endpoints []string) {
	for _, n := range nodes {
		endpoints = append(endpoints, n.member().Endpoint())
	}
	return endpoints
}

// Command returns the command of one replica. The server is `quorate serve`, `quorate etcd` or `etcd`, with any flags after it.
func Command[N Node](replica N, all []N, directory string, server ...string) []string {
	var replicas, peers []string
	for _, n := range all {
		m := n.member()
		replicas = append(replicas, fmt.Sprintf("%s=%s/%d/%d", m.Name, m.Endpoint(), m.peerPort, m.livenessPort))
		peers = append(peers, m.Name+"="+m.peerURL())
	}
	m := replica.member()
	command := append(slices.Clone(server), "--name", m.Name, "--data-dir", filepath.Join(directory, m.Name))
	if !slices.Contains(server, "serve") {
		return append(command, "--initial-cluster", strings.Join(peers, ","),
			"--listen-client-urls", "http://"+m.Endpoint(), "--advertise-client-urls", "http://"+m.Endpoint(),
			"--listen-peer-urls", m.peerURL(), "--initial-advertise-peer-urls", m.peerURL())
	}
	if net.ParseIP(m.Address).IsLoopback() {
		command = append(command, "--bind", m.Address, "--http", "off")
	}
	return append(command, "--replicas", strings.Join(replicas, ","))
}
