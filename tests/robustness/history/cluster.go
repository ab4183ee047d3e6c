package history

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/tests/launcher"
	"quorate/tests/schedules/hosts"
)

// node is a replica or a proxy on a host of its own. The clients run on the router, which no network fault hits.
type node struct {
	launcher.Process
	host *hosts.Host
	url  string
}

type cluster struct {
	config            Config
	replicas, proxies []*node
	// retired has the data directories of replaced replicas.
	retired []string
}

func newCluster(config Config) (*cluster, error) {
	c := &cluster{config: config}
	if err := errors.Join(hosts.Prepare(), hosts.MountMemory(c.memory())); err != nil {
		return nil, err
	}
	for i := range config.Setup.Replicas {
		if err := c.addNode(&c.replicas, fmt.Sprint("replica", i+1)); err != nil {
			return nil, err
		}
	}
	for i := 0; config.Setup.Proxy && i < 2; i++ {
		if err := c.addNode(&c.proxies, fmt.Sprint("proxy", i+1)); err != nil {
			return nil, err
		}
	}
	// With so short a log, a new replica needs a snapshot, and so does one that was down for long.
	serve := []string{config.Quorate, "serve", "--snapshot-every", "100", "--snapshot-keep", "20", "--watch-progress-notify-interval", "100ms"}
	proxy := []string{config.Quorate, "proxy", "--seeds", strings.Join(launcher.Endpoints(c.replicas), ",")}
	if config.Setup.TLS {
		certificate, key := filepath.Join(c.memory(), "replicas.crt"), filepath.Join(c.memory(), "replicas.key")
		if err := writeCertificate(certificate, key, c.replicas); err != nil {
			return nil, err
		}
		// etcd's recording client has no TLS options, but trusts the system's CAs.
		os.Setenv("SSL_CERT_FILE", certificate)
		serve = append(serve, "--tls-ca", certificate, "--tls-cert", certificate, "--tls-key", key)
		proxy = append(proxy, "--tls-ca", certificate)
		for _, n := range c.replicas {
			n.url = "https://" + n.Endpoint()
		}
	}
	for _, n := range c.replicas {
		n.Command = launcher.Command(n, c.replicas, c.memory(), serve...)
	}
	for _, n := range c.proxies {
		n.Command = slices.Concat(proxy, []string{"--listen", n.Endpoint()})
	}
	return c, nil
}

func (c *cluster) addNode(group *[]*node, name string) error {
	host, err := hosts.New(name, len(c.replicas)+len(c.proxies)+1, c.config.Cgroup)
	if err != nil {
		return err
	}
	member := launcher.At(name, host.Address)
	*group = append(*group, &node{Process: launcher.Process{Member: member, Spawn: host.Start}, host: host, url: "http://" + member.Endpoint()})
	return nil
}

// Data is in memory so that runs do not slow each other's disks.
func (c *cluster) memory() string { return filepath.Join(c.config.Directory, "memory") }

func (c *cluster) dataDirectory(n *node) string { return filepath.Join(c.memory(), n.Name) }

func (c *cluster) dataDirectories() []string {
	return append(each(c.replicas, c.dataDirectory), c.retired...)
}

func (c *cluster) all() []*node { return slices.Concat(c.replicas, c.proxies) }

// entrances are the nodes that the clients connect to.
func (c *cluster) entrances() []*node {
	if c.config.Setup.Proxy {
		return c.proxies
	}
	return c.replicas
}

func (c *cluster) clientEndpoints() []string {
	return each(c.entrances(), func(n *node) string { return n.url })
}

func (c *cluster) start() error {
	if err := launcher.Start(processes(c.all())...); err != nil {
		return err
	}
	return c.awaitHealthy()
}

// stop fails if a process has crashed.
func (c *cluster) stop() error { return launcher.Stop(syscall.SIGTERM, processes(c.all())...) }

func (c *cluster) saveLogs() (err error) {
	for _, n := range c.all() {
		err = errors.Join(err, n.host.Log.Save(filepath.Join(c.config.Directory, n.Name+".log")))
	}
	return err
}

// awaitHealthy waits until every node serves a linearizable read, and the members are exactly the replicas, as voters.
func (c *cluster) awaitHealthy() error {
	return launcher.Await(waitTimeout, func() error {
		var ids []uint64
		for _, n := range c.all() {
			read, err := query(n, func(ctx context.Context, etcd *clientv3.Client) (*clientv3.GetResponse, error) {
				return etcd.Get(ctx, "health")
			})
			if err != nil {
				return errors.Join(err, n.CheckAlive())
			}
			ids = append(ids, read.Header.MemberId)
		}
		list, err := query(c.replicas[0], func(ctx context.Context, etcd *clientv3.Client) (*clientv3.MemberListResponse, error) {
			return etcd.MemberList(ctx)
		})
		if err != nil {
			return err
		}
		for _, member := range list.Members {
			if member.IsLearner || !slices.Contains(ids, member.ID) || len(list.Members) != len(c.replicas) {
				return fmt.Errorf("the members are %v", list.Members)
			}
		}
		return nil
	})
}

// awaitWrites waits until the traffic has added so many revisions. It does not ask the replicas that are down.
func (c *cluster) awaitWrites(revisions int64, down ...*node) error {
	witness := without(c.replicas, down)[0]
	var first int64
	return launcher.Await(waitTimeout, func() error {
		status, err := witness.status()
		if err != nil {
			return err
		}
		if first == 0 {
			first = status.Header.Revision
		}
		if added := status.Header.Revision - first; added < revisions {
			return fmt.Errorf("the traffic has added only %d of %d revisions", added, revisions)
		}
		return nil
	})
}

// find returns the replica whose id the function takes from a node's status.
func (c *cluster) find(asked *node, id func(*clientv3.StatusResponse) uint64) (found *node, err error) {
	err = launcher.Await(waitTimeout, func() error {
		wanted, err := asked.status()
		if err != nil {
			return err
		}
		for _, found = range c.replicas {
			if status, err := found.status(); err != nil || status.Header.MemberId == id(wanted) {
				return err
			}
		}
		return fmt.Errorf("no replica has the id %x", id(wanted))
	})
	return found, err
}

func (n *node) status() (*clientv3.StatusResponse, error) {
	return query(n, func(ctx context.Context, etcd *clientv3.Client) (*clientv3.StatusResponse, error) {
		return etcd.Status(ctx, n.url)
	})
}

// query is not recorded. It fails at once while the port is closed, where gRPC would wait for a second before it dials again.
func query[T any](n *node, request func(context.Context, *clientv3.Client) (T, error)) (result T, err error) {
	conn, err := net.Dial("tcp", n.Endpoint())
	if err != nil {
		return result, err
	}
	conn.Close()
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{n.url}, Logger: zap.NewNop()})
	if err != nil {
		return result, err
	}
	defer etcd.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if result, err = request(ctx, etcd); err != nil {
		err = fmt.Errorf("%s: %w", n.Name, err)
	}
	return result, err
}

func each[T any](nodes []*node, value func(*node) T) (values []T) {
	for _, n := range nodes {
		values = append(values, value(n))
	}
	return values
}

func processes(nodes []*node) []*launcher.Process {
	return each(nodes, func(n *node) *launcher.Process { return &n.Process })
}

func without(nodes, excluded []*node) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return slices.Contains(excluded, n) })
}
