package hosts

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Rules are nftables statements for the packets of one link. They count the packets that they hit.
type Rules struct {
	statements []string
	// inbound limits the rules to packets for the fault's targets.
	inbound bool
}

const (
	dial  = "tcp flags & (syn|ack) == syn "
	count = `counter name "hits" `
)

var (
	DropAll         = Rules{statements: []string{count + "drop"}}
	DropEstablished = Rules{statements: []string{dial + "ct mark set 1", "ct mark 1 accept", count + "drop"}}
	ResetAll        = Rules{statements: []string{"meta l4proto tcp " + count + "reject with tcp reset"}}
	RejectDials     = Rules{statements: []string{dial + count + "reject with tcp reset"}, inbound: true}
)

// DropEvery is not random, because a chance series of lost retransmissions would decide the comparison.
func DropEvery(n int) Rules {
	return Rules{statements: []string{fmt.Sprintf("numgen inc mod %d 0 %sdrop", n, count)}}
}

// LinkFault applies rules at the router, so that a sender gets no local error.
type LinkFault struct {
	table, script string
	// An idle client may send nothing during a short fault, so the fault has traffic of its own, which the rules must hit.
	prober   *Host
	listener net.Listener
	probe    net.Conn
}

var tables atomic.Int32

// NewLinkFault prepares a fault of the links between targets and peers. No other fault may be in effect yet.
func NewLinkFault(rules Rules, targets, peers []*Host) (*LinkFault, error) {
	number := tables.Add(1)
	f := &LinkFault{table: fmt.Sprintf("ip fault%d", number)}
	var probed *Host
	links := map[[2]string]bool{}
	for _, target := range targets {
		for _, peer := range peers {
			if target != peer {
				f.prober, probed = peer, target
				links[[2]string{peer.Address, target.Address}] = true
				if !rules.inbound {
					links[[2]string{target.Address, peer.Address}] = true
				}
			}
		}
	}
	var chain strings.Builder
	for link := range links {
		for _, statement := range rules.statements {
			fmt.Fprintf(&chain, "ip saddr %s ip daddr %s %s\n", link[0], link[1], statement)
		}
	}
	// A later fault sees packets first, or an earlier one could drop all of its probes.
	f.script = fmt.Sprintf("table %s {\ncounter hits {}\nchain links {\ntype filter hook forward priority %d\n%s}\n}\n", f.table, -number, &chain)

	err := probed.inside(func() (err error) {
		f.listener, err = net.Listen("tcp", probed.Address+":0")
		return err
	})
	if err == nil {
		f.probe, err = f.dial(5 * time.Second)
	}
	return f, err
}

func (f *LinkFault) dial(timeout time.Duration) (conn net.Conn, err error) {
	err = f.prober.inside(func() error {
		conn, err = net.DialTimeout("tcp", f.listener.Addr().String(), timeout)
		return err
	})
	return conn, err
}

func (f *LinkFault) Inject() error {
	if _, err := tool(f.script, "nft", "-f", "-"); err != nil {
		return err
	}
	go f.dial(time.Second)
	_, err := f.probe.Write([]byte{0})
	return err
}

// Heal returns the number of packets that the fault hit, and fails if there were none.
func (f *LinkFault) Heal() (int, error) {
	if _, err := tool("", "nft", "flush chain", f.table, "links"); err != nil {
		return 0, err
	}
	output, err := tool("", "nft", "list counter", f.table, "hits")
	if err != nil {
		return 0, err
	}
	hits := regexp.MustCompile(`packets ([1-9]\d*)`).FindStringSubmatch(output)
	if hits == nil {
		return 0, errors.New("the rules hit no packet")
	}
	return strconv.Atoi(hits[1])
}
