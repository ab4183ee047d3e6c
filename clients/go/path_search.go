package quorate

import (
	"context"
	"slices"
	"sync"
	"time"

	"quorate/clients/go/internal/wire"
)

// More than a jumbo frame.
const paddingBytes = 10_000

// A pathSearch finds a connection on which the leader responds. A slow leader is silent too, and a dial would add to
// its load. So the search dials only while no replica responds.
type pathSearch struct {
	topology *topology
	leader   uint64
	// The connection in doubt, or nil.
	current *connection
	// The wait for silence while a call waits.
	patience time.Duration
}

type foundPath struct {
	link *connection
	// A new connection to the address of link, or nil. It ends with the search, unless keep returns true.
	dialled *connection
	keep    func() bool
	took    time.Duration
}

// check returns when the leader responds on the current connection, or the route has changed.
func (s pathSearch) check(ctx context.Context, changed <-chan struct{}) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		sleep(ctx, forever, changed)
		cancel()
	}()
	t, found, probed := s.topology, make(chan foundPath, 1), &sync.Map{}
	if s.current != nil {
		go func() {
			s.confirm(ctx)
			cancel()
		}()
	} else if !t.hadDirectPath.Load() {
		// The members' own addresses get one chance. Later, a client behind a load balancer waits for none.
		sleep(ctx, patience-time.Since(t.firstLeaderAt), nil)
		s.startProbes(ctx, probed, found)
	}
	go func() {
		s.waitForSilence(ctx)
		s.startTrials(ctx, probed, found)
	}()
	for {
		select {
		case path := <-found:
			if s.current != nil {
				// A leader that has just woken up responds on all connections, in any order.
				// Near a deadline, most of the time is left for the resume.
				sleepPatiently(ctx, t.pace.limit(4*(probeAfter+2*path.took))/4)
			}
			if t.usePath(ctx, s, path) {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// confirm returns when the leader responds on the current connection. A proxy can fail one call and pass the next.
func (s pathSearch) confirm(ctx context.Context) {
	for ctx.Err() == nil {
		if s.current.probe(toNode(ctx, s.leader), &wire.ProbePathRequest{}) {
			s.current.heardAt.setNow()
			return
		}
		sleep(ctx, patience, nil)
	}
}

// waitForSilence lets messages prolong the wait only up to a limit, because a path can drop packets in one direction.
func (s pathSearch) waitForSilence(ctx context.Context) {
	began, longest := time.Now(), s.paced(patienceMax)
	for ctx.Err() == nil {
		var heardAfter time.Duration
		if s.current != nil {
			heardAfter = max(s.current.heardAt.get().Sub(began), 0)
		}
		left := min(heardAfter+s.silence(), longest) - time.Since(began)
		if left <= 0 {
			return
		}
		// A call may begin to wait meanwhile.
		sleepPatiently(ctx, min(left, patience))
	}
}

// A client that only keeps sessions loses nothing by waiting, and a whole fleet's dials would add to an overload.
func (s pathSearch) silence() time.Duration {
	if s.topology.isHurried() {
		return s.patience
	}
	return patienceMax
}

func (s pathSearch) startTrials(ctx context.Context, probed *sync.Map, found chan<- foundPath) {
	began := time.Now()
	for round, dials := s.silence()/2, 0; ctx.Err() == nil; round = min(2*round, redialMax) {
		isFollowed := s.waitForFollower(ctx, s.paced(round))
		s.startProbes(ctx, probed, found)
		// Without haste, the connection's own timeout ends a silence. A fleet's dials would prolong an overload.
		mayWait := !s.topology.isHurried() && !s.topology.pace.hasDeadline()
		if isFollowed {
			// A load balancer may have a replica that forwards better.
			mayWait = s.topology.hadDirectPath.Load() || time.Since(began) < s.paced(patienceMax)
		}
		if links := s.topology.links(); !mayWait && len(links) > 0 && ctx.Err() == nil {
			first := max(slices.Index(links, s.current), 0)
			s.topology.redialOthers(nil)
			go s.dial(ctx, links[(first+dials)%len(links)], found)
			dials++
		}
		if isFollowed {
			sleepPatiently(ctx, s.paced(round))
		}
	}
}

// waitForFollower tells whether a replica says in time that it follows this leader. It can also name the next one.
func (s pathSearch) waitForFollower(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	followed := make(chan struct{}, 1)
	for _, link := range s.topology.links() {
		go link.readHurriedReports(ctx, func(report *wire.Topology) {
			if s.topology.learnLeader(report); report.Leader.GetNodeId() == s.leader {
				notify(followed)
				cancel()
			}
		})
	}
	sleepPatiently(ctx, limit)
	return len(followed) > 0
}

// startProbes keeps at most one probe in flight on each other connection.
func (s pathSearch) startProbes(ctx context.Context, probed *sync.Map, found chan<- foundPath) {
	for _, link := range s.topology.links() {
		if _, isProbed := probed.LoadOrStore(link, true); !isProbed && link != s.current && ctx.Err() == nil {
			go func() {
				defer probed.Delete(link)
				if began := time.Now(); s.carriesLargePackets(ctx, link) {
					offer(found, foundPath{link: link, took: time.Since(began)})
				}
			}()
		}
	}
}

func (s pathSearch) dial(ctx context.Context, link *connection, found chan<- foundPath) {
	began, dialer := time.Now(), s.topology.dialer(link.address)
	dialer.direct = link.direct
	lifetime, end := context.WithCancel(s.topology.ctx)
	detach := context.AfterFunc(ctx, end)
	limit := time.AfterFunc(timeout, end)
	conn, err := dialer.connect(lifetime)
	if err != nil {
		return
	}
	conn.disconnect = end
	// Once it is kept, the reader of its reports closes it.
	disown := context.AfterFunc(lifetime, conn.close)
	keep := func() bool { return detach() && disown() }
	// The old connection may lead to a frozen leader, and so hide its successor.
	if (s.topology.isNewer(conn.firstReport) || s.carriesLargePackets(lifetime, conn)) && limit.Stop() {
		offer(found, foundPath{link, conn, keep, time.Since(began)})
	}
}

func (s pathSearch) carriesLargePackets(ctx context.Context, link *connection) bool {
	request := &wire.ProbePathRequest{Padding: make([]byte, paddingBytes)}
	if s.current != nil {
		request.Replaces = s.current.id
	}
	return link.probe(toNode(ctx, s.leader), request)
}

func (s pathSearch) paced(wait time.Duration) time.Duration {
	return max(s.topology.pace.limit(wait), probeAfter)
}
