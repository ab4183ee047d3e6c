package history

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/tests/launcher"
	"quorate/tests/schedules/hosts"
)

// The traffic adds at least this many revisions before a fault, during it, and after it.
const revisionsPerPhase = 20

type fault struct {
	name string
	// begin returns the function that ends the fault.
	begin func(c *cluster, victims []*node) (end func() error, err error)
	// single faults have one victim, also among five replicas.
	single bool
}

// drawFaults returns one fault of each kind, in a random order.
func drawFaults(random *rand.Rand) (faults []fault) {
	kinds := [][]fault{
		{{name: "kill", begin: endWith(syscall.SIGKILL)}},
		{{name: "stop", begin: endWith(syscall.SIGTERM)}, {name: "kill all", begin: (*cluster).killAll}},
		{{name: "freeze", begin: (*cluster).freeze}},
		{{name: "cut off", begin: (*cluster).cutOff}},
		{{name: "wipe", begin: (*cluster).wipe, single: true}, {name: "replace", begin: (*cluster).replace, single: true}},
	}
	for _, i := range random.Perm(len(kinds)) {
		faults = append(faults, kinds[i][random.IntN(len(kinds[i]))])
	}
	return faults
}

func (c *cluster) inject(f fault, random *rand.Rand) error {
	if err := c.awaitWrites(revisionsPerPhase); err != nil {
		return err
	}
	victims, err := c.drawVictims(random, f.single)
	if err != nil {
		return err
	}
	// A replica sends its clients away after about a second without a leader, so faults end on both sides of that.
	earliestEnd := time.Now().Add(time.Duration(random.Int64N(int64(2 * time.Second))))
	log.Println(f.name, each(victims, func(n *node) string { return n.Name }))
	end, err := f.begin(c, victims)
	if err != nil {
		return err
	}
	if err := c.awaitWrites(revisionsPerPhase, victims...); err != nil {
		return err
	}
	time.Sleep(time.Until(earliestEnd))
	log.Println("end of the fault")
	if err := end(); err != nil {
		return err
	}
	if err := c.awaitHealthy(); err != nil {
		return err
	}
	log.Println("healthy")
	return nil
}

// drawVictims returns the leader or a replica that serves clients, and among five replicas sometimes a second one.
func (c *cluster) drawVictims(random *rand.Rand, single bool) ([]*node, error) {
	id := func(status *clientv3.StatusResponse) uint64 { return status.Leader }
	if random.IntN(2) == 0 {
		id = func(status *clientv3.StatusResponse) uint64 { return status.Header.MemberId }
	}
	first, err := c.find(c.entrances()[random.IntN(len(c.entrances()))], id)
	if err != nil {
		return nil, err
	}
	victims := []*node{first}
	if others := without(c.replicas, victims); len(c.replicas) == 5 && !single && random.IntN(2) == 0 {
		victims = append(victims, others[random.IntN(len(others))])
	}
	return victims, nil
}

func endWith(signal syscall.Signal) func(*cluster, []*node) (func() error, error) {
	return func(_ *cluster, victims []*node) (func() error, error) {
		return func() error { return launcher.Start(processes(victims)...) }, launcher.Stop(signal, processes(victims)...)
	}
}

// killAll restarts a majority at once, and the victims later.
func (c *cluster) killAll(victims []*node) (func() error, error) {
	if err := launcher.Stop(syscall.SIGKILL, processes(c.replicas)...); err != nil {
		return nil, err
	}
	return func() error { return launcher.Start(processes(victims)...) }, launcher.Start(processes(without(c.replicas, victims))...)
}

func (c *cluster) freeze(victims []*node) (thaw func() error, err error) {
	for _, n := range victims {
		err = errors.Join(err, n.host.Cgroup.Freeze())
	}
	return func() (err error) {
		for _, n := range victims {
			if !n.host.Cgroup.Frozen() {
				return fmt.Errorf("%s is not frozen", n.Name)
			}
			err = errors.Join(err, n.host.Cgroup.Thaw())
		}
		return err
	}, err
}

// cutOff leaves the victims their direct clients and one proxy, to which they could serve old data.
func (c *cluster) cutOff(victims []*node) (func() error, error) {
	peers := without(c.replicas, victims)
	if c.config.Setup.Proxy {
		peers = append(peers, c.proxies[0])
	}
	host := func(n *node) *hosts.Host { return n.host }
	links, err := hosts.NewLinkFault(hosts.DropAll, each(victims, host), each(peers, host))
	if err != nil {
		return nil, err
	}
	return func() error {
		_, err := links.Heal()
		return err
	}, links.Inject()
}

// wipe restarts the victim with an empty directory. It then takes the place of its old membership by itself.
func (c *cluster) wipe(victims []*node) (func() error, error) {
	victim := victims[0]
	if err := launcher.Stop(syscall.SIGKILL, &victim.Process); err != nil {
		return nil, err
	}
	retired := c.dataDirectory(victim) + "-retired"
	c.retired = append(c.retired, retired)
	return func() error { return launcher.Start(&victim.Process) }, os.Rename(c.dataDirectory(victim), retired)
}

// replace follows etcd's runbook: it removes the running member, and adds a new one at the same address.
func (c *cluster) replace(victims []*node) (func() error, error) {
	victim, other := victims[0], without(c.replicas, victims)[0]
	status, err := victim.status()
	if err != nil {
		return nil, err
	}
	removed, err := query(other, func(ctx context.Context, etcd *clientv3.Client) (*clientv3.MemberRemoveResponse, error) {
		return etcd.MemberRemove(ctx, status.Header.MemberId)
	})
	if err != nil {
		return nil, err
	}
	log.Println("the members are", removed.Members)
	start, err := c.wipe(victims)
	victim.Command = slices.Concat(victim.Command, []string{"--join"})
	return func() error {
		if _, err := query(other, func(ctx context.Context, etcd *clientv3.Client) (*clientv3.MemberAddResponse, error) {
			return etcd.MemberAdd(ctx, []string{strings.Replace(victim.url, ":2379", ":2380", 1)})
		}); err != nil {
			return err
		}
		return start()
	}, err
}
