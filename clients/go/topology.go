package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

// A route is a connection to the leader. Its context ends when the connection breaks, another replica leads, or its
// path fails.
type route struct {
	conn   *grpc.ClientConn
	node   uint64
	ctx    context.Context
	cancel context.CancelFunc
	link   *connection
	// Whether another replica forwards the calls.
	isDetour bool
	// Signals a response that takes so long that the path needs a check.
	overdue chan struct{}
}

// expectResponse reports an overdue response, unless the timer is stopped in time.
func (r *route) expectResponse() *time.Timer {
	return time.AfterFunc(probeAfter, func() { notify(r.overdue) })
}

// waitUntilOverdue returns false if the route changes first.
func (r *route) waitUntilOverdue(ctx context.Context, changed <-chan struct{}) bool {
	select {
	case <-r.overdue:
		return true
	case <-changed:
	case <-ctx.Done():
	}
	return false
}

type replica struct {
	// Set from the first report until the connection ends.
	conn   *connection
	node   uint64
	err    error
	redial chan struct{}
	stop   context.CancelFunc
	// The connection that a path search has dialled to replace conn.
	successor *connection
}

// topology keeps a connection to every replica, so that a failover needs no handshake.
type topology struct {
	ctx       context.Context
	cancel    context.CancelFunc
	seeds     []string
	vote      *seedVote
	transport credentials.TransportCredentials
	options   []grpc.DialOption
	watchers  sync.WaitGroup

	mu       sync.Mutex
	cluster  []byte
	replicas map[string]*replica
	leader   *wire.LeaderHint
	route    *route
	// Closed and replaced when the route changes.
	routed chan struct{}
	// Where the path search has reached the leader. That lasts until the connection ends, or another replica leads.
	path *replica
	// Ends when another replica leads.
	leading    context.Context
	endLeading context.CancelFunc
	// Whether any member has ever responded at an address of its own. If not, the client waits for that only once.
	hadDirectPath atomic.Bool
	firstLeaderAt time.Time
	// The seeds are addresses for operators. The members' own addresses would deny this client's calls.
	staysAtSeeds bool
	hurry        hurry
	pace         pace
}

func newTopology(seeds []string, transport credentials.TransportCredentials, options []grpc.DialOption) *topology {
	t := &topology{seeds: seeds, transport: transport, options: options, replicas: map[string]*replica{}, routed: make(chan struct{})}
	t.vote = newSeedVote(seeds)
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, seed := range seeds {
		t.add(seed)
	}
	return t
}

func (t *topology) close() {
	t.mu.Lock()
	t.cancel()
	t.mu.Unlock()
	t.watchers.Wait()
}

func (t *topology) dialer(address string) dialer {
	options := append([]grpc.DialOption{grpc.WithTransportCredentials(t.transport)}, t.options...)
	anotherResponds := func() bool { return len(t.links()) > 0 }
	return dialer{address: address, options: options, lookup: net.DefaultResolver.LookupHost, mayWait: anotherResponds}
}

// currentRoute returns the route or nil, and a channel that is closed when that changes.
func (t *topology) currentRoute() (*route, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.route, t.routed
}

// reportOverdue has the current route checked.
func (t *topology) reportOverdue() {
	if route, _ := t.currentRoute(); route != nil {
		notify(route.overdue)
	}
}

// wait returns the route to the leader, or nil if the context ends, the topology is closed or the login is denied first.
func (t *topology) wait(ctx context.Context) *route {
	for ctx.Err() == nil && t.ctx.Err() == nil {
		route, routed := t.currentRoute()
		if route != nil {
			return route
		}
		if t.denial() != nil {
			break
		}
		select {
		case <-routed:
		case <-ctx.Done():
		case <-t.ctx.Done():
		}
	}
	return nil
}

var errNoResponseYet = errors.New("no response yet")

// denial is the error of all calls while every seed has failed, and most do not know the password.
func (t *topology) denial() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.isDenied() {
		return nil
	}
	rejection := t.transport.(*passwordTLS).config.rejection()
	return status.Errorf(codes.Unauthenticated, "%s. If the replicas have certificates of their own, give the client their CA", rejection)
}

// A client that has logged in before waits for its file to get the right password instead. The caller holds the lock.
func (t *topology) isDenied() bool {
	handshake, _ := t.transport.(*passwordTLS)
	if handshake == nil || handshake.config.PasswordFile != "" && t.cluster != nil {
		return false
	}
	seeds, refusals := 0, 0
	for address, r := range t.replicas {
		if r.conn != nil {
			return false
		}
		if slices.Contains(t.seeds, address) {
			// It may be the only seed of the right cluster.
			if r.err == errNoResponseYet {
				return false
			}
			seeds++
			// gRPC keeps only the text of a failed handshake.
			if strings.Contains(r.err.Error(), errUnknownPassword.Error()) {
				refusals++
			}
		}
	}
	return refusals > seeds/2
}

// replicaAfter returns the responding replica that follows this node, a random one for node 0, or nil if none responds.
func (t *topology) replicaAfter(node uint64) (*grpc.ClientConn, uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	conns := map[uint64]*grpc.ClientConn{}
	for _, r := range t.replicas {
		if r.conn != nil {
			conns[r.node] = r.conn.ClientConn
		}
	}
	if len(conns) == 0 {
		return nil, 0
	}
	nodes := slices.Sorted(maps.Keys(conns))
	next, _ := slices.BinarySearch(nodes, node+1)
	if node == 0 {
		next = rand.N(len(nodes))
	}
	node = nodes[next%len(nodes)]
	return conns[node], node
}

// describe gives the state of each address, for an error message.
func (t *topology) describe() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var states []string
	for _, address := range slices.Sorted(maps.Keys(t.replicas)) {
		if err := t.replicas[address].err; err != nil {
			states = append(states, fmt.Sprintf("%s: %v", address, err))
		} else {
			states = append(states, address+" has an open connection")
		}
	}
	return strings.Join(states, "; ")
}

func (t *topology) redirect(leader *wire.LeaderHint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.follow(leader)
	t.reroute()
}

// learnLeader takes a report that is not from a connection's own topology stream.
func (t *topology) learnLeader(report *wire.Topology) {
	if t.isNewer(report) {
		t.redirect(report.Leader)
	}
}

// links returns the open connections, ordered by address.
func (t *topology) links() (links []*connection) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, address := range slices.Sorted(maps.Keys(t.replicas)) {
		if conn := t.replicas[address].conn; conn != nil {
			links = append(links, conn)
		}
	}
	return links
}

// The callers of add, follow, onNewLeader, directLink, reroute, hasOtherPath and setRoute hold the lock.
func (t *topology) add(address string) *replica {
	if t.replicas[address] == nil {
		ctx, stop := context.WithCancel(t.ctx)
		r := &replica{err: errNoResponseYet, redial: make(chan struct{}, 1), stop: stop}
		t.replicas[address] = r
		if ctx.Err() == nil {
			t.watchers.Go(func() { t.keepConnected(ctx, address, r) })
		}
	}
	return t.replicas[address]
}

func (t *topology) follow(leader *wire.LeaderHint) {
	if leader.GetAddress() != "" && compareLeaders(leader, t.leader) > 0 {
		if leader.NodeId != t.leader.GetNodeId() || leader.Address != t.leader.GetAddress() {
			t.onNewLeader(leader.NodeId)
		}
		t.leader = leader
		if t.staysAtSeeds {
			return
		}
		if r := t.add(leader.Address); r.conn == nil {
			notify(r.redial)
		}
	}
}

func (t *topology) onNewLeader(node uint64) {
	if t.leader == nil {
		t.firstLeaderAt = time.Now()
	} else {
		t.endLeading()
	}
	ctx, cancel := context.WithCancel(t.ctx)
	t.leading, t.endLeading, t.path = ctx, cancel, nil
	if ctx.Err() == nil {
		t.watchers.Go(func() { t.checkPaths(ctx, node) })
	}
}

// Within one term, a leader can be succeeded by one with a higher node id.
func compareLeaders(a, b *wire.LeaderHint) int {
	return cmp.Or(cmp.Compare(a.GetTerm(), b.GetTerm()), cmp.Compare(a.GetNodeId(), b.GetNodeId()))
}

// directLink finds the leader by its node id, because a seed may be the only address at which this client can reach it.
func (t *topology) directLink() (link *connection) {
	for _, r := range t.replicas {
		if r.conn != nil && r.node == t.leader.GetNodeId() && (link == nil || t.route != nil && t.route.link == r.conn) {
			link = r.conn
		}
	}
	return link
}

func (t *topology) reroute() {
	link, isDetour := t.directLink(), false
	if t.path != nil {
		link, isDetour = t.path.conn, t.path.node != t.leader.NodeId
	}
	if t.route != nil {
		if t.route.link == link && t.route.ctx.Err() == nil {
			return
		}
		t.route.cancel()
		t.setRoute(nil)
	}
	if link != nil && t.ctx.Err() == nil {
		route := &route{conn: link.ClientConn, node: t.leader.NodeId, link: link, isDetour: isDetour, overdue: make(chan struct{}, 1)}
		route.ctx, route.cancel = context.WithCancel(t.leading)
		t.setRoute(route)
		if isDetour {
			t.watchers.Go(func() { t.returnToDirectPath(route) })
		}
	}
}

func (t *topology) setRoute(route *route) {
	close(t.routed)
	t.route, t.routed = route, make(chan struct{})
}

// lose returns the connection's successor, if it has one.
func (t *topology) lose(r *replica, why error) (successor *connection) {
	t.mu.Lock()
	defer t.mu.Unlock()
	successor, r.successor = r.successor, nil
	if successor == nil && t.path == r {
		t.path = nil
	}
	r.conn, r.err = nil, why
	t.reroute()
	if t.isDenied() {
		t.setRoute(nil)
	}
	return successor
}

// redialOthers dials the addresses without a connection, for when no replica is left to name the next leader.
func (t *topology) redialOthers(r *replica) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, other := range t.replicas {
		if other != r && other.conn == nil {
			notify(other.redial)
		}
	}
}

// apply takes a report that the vote has admitted. It fails if the connection leads to the wrong replica.
func (t *topology) apply(report *wire.Topology, conn *connection, r *replica) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(report.ClusterId) == 0 {
		return errors.New("has not joined a cluster yet")
	}
	owner := soleOwner(conn.address, report.Members)
	if owner != nil && owner.NodeId != report.NodeId && t.hasOtherPath(report.NodeId, r) {
		return fmt.Errorf("node %d responds in place of node %d", report.NodeId, owner.NodeId)
	}
	if r.conn != conn && t.route == nil && !t.hadDirectPath.Load() {
		// The search for a path starts again, with this connection.
		t.setRoute(nil)
	}
	if owner != nil {
		t.hadDirectPath.Store(true)
	}
	t.cluster, r.conn, r.node, r.err = report.ClusterId, conn, report.NodeId, nil
	t.staysAtSeeds = t.staysAtSeeds || conn.isOperatorPort
	t.follow(report.Leader)
	// A replica that lags may still list members that were removed.
	current := compareLeaders(report.Leader, t.leader) == 0
	wanted := slices.Clone(t.seeds)
	if (current || t.route == nil) && !t.staysAtSeeds {
		for _, member := range report.Members {
			t.add(member.ClientAddress)
			wanted = append(wanted, member.ClientAddress)
		}
	}
	if current && t.leader != nil && t.leader.NodeId == report.NodeId {
		for address, other := range t.replicas {
			if other != r && !slices.Contains(wanted, address) {
				other.stop()
				delete(t.replicas, address)
			}
		}
	}
	t.reroute()
	t.updateHurry()
	return nil
}

// A replica at another member's address is kept only as the sole path to it, as through a forwarded port.
func (t *topology) hasOtherPath(node uint64, r *replica) bool {
	for _, other := range t.replicas {
		if other != r && other.node == node && other.conn != nil {
			return true
		}
	}
	return false
}

// soleOwner returns nil for an address that several members advertise, which is that of a load balancer.
func soleOwner(address string, members []*wire.MemberInfo) (owner *wire.MemberInfo) {
	for _, member := range members {
		if member.ClientAddress == address {
			if owner != nil {
				return nil
			}
			owner = member
		}
	}
	return owner
}
