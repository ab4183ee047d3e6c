package main

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/clients/go/internal/wire"
)

// These are the Go client's.
const (
	keepaliveInterval = ttl / 6
	resumeMax         = ttl / 3
	headStart         = 50 * time.Millisecond
	redialMin         = 20 * time.Millisecond
	redial            = time.Second
	redialMax         = 5 * time.Second
	reopenMax         = 500 * time.Millisecond
)

// A lightStore is Quorate with light workers, of which one machine can run ten thousand.
type lightStore struct{ quorateStore }

// A lightWorker sends what a Go worker sends while its leader works or is killed, by the rules of pool.proto.
// It runs no handlers, never probes a path, and ends with its first session.
type lightWorker struct {
	*member
	name, process string

	mu     sync.Mutex
	links  map[string]*link
	leader *wire.LeaderHint
	// Nil while the session has no stream.
	stream *lightStream
	opened *wire.SessionOpened
	runs   map[runID]wire.RunReport_State
	// The leader's resume_within_ms.
	resumeWithinMs uint64
	// The next stream does not open before this.
	joinAt time.Time
}

type runID struct {
	key   string
	token uint64
}

type lightStream struct {
	link   *link
	id     uint32
	offer  *wire.RunOrder
	isOpen bool
}

func (s *lightStream) send(request *wire.JoinPoolRequest) { s.link.send(s.id, request, false) }

func (s *lightStream) report(id runID, state wire.RunReport_State) {
	s.send(&wire.JoinPoolRequest{Report: &wire.RunReport{State: state, Key: id.key, Token: id.token}})
}

func (lightStore) runMember(endpoints []string, number int, m *member) error {
	w := &lightWorker{
		member: m, name: fmt.Sprint("worker-", number), process: fmt.Sprint(rand.Uint64()),
		links: map[string]*link{}, runs: map[runID]wire.RunReport_State{},
	}
	for _, address := range endpoints {
		go w.keepConnected(address)
	}
	for {
		time.Sleep(keepaliveInterval)
		w.renew()
	}
}

func jitter(limit time.Duration) time.Duration { return limit/2 + rand.N(limit/2) }

func (w *lightWorker) keepConnected(address string) {
	for {
		if conn, err := w.dial(context.Background(), address); err == nil {
			w.serve(newLink(conn, address))
			time.Sleep(jitter(redialMin))
			continue
		}
		// A client that has its leader leaves a dead replica alone.
		pause := jitter(redial)
		if time.Sleep(pause); w.hasLeader() {
			time.Sleep(jitter(redialMax) - pause)
		}
	}
}

func (w *lightWorker) hasLeader() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.links[w.leader.GetAddress()] != nil
}

// serve returns when the connection or its topology stream has ended.
func (w *lightWorker) serve(l *link) {
	defer w.drop(l)
	// The request is not hurried, so the replica's stagger spreads the workers after a crash.
	topology := l.call("/quorate.v1.Cluster/WatchTopology", "quorate-process", w.process)
	l.send(topology, &wire.WatchTopologyRequest{}, true)
	l.output.Flush()
	for {
		frame, err := l.framer.ReadFrame()
		if err != nil {
			return
		}
		w.mu.Lock()
		messages, hasEnded, err := l.receive(frame)
		if id := frame.Header().StreamID; id == topology {
			err = w.onTopology(l, messages, hasEnded)
		} else if s := w.stream; s != nil && s.link == l && s.id == id {
			err = w.onSession(messages, hasEnded)
		}
		if l.input.Buffered() == 0 {
			l.output.Flush()
		}
		w.mu.Unlock()
		if err != nil {
			return
		}
	}
}

func (w *lightWorker) drop(l *link) {
	l.Close()
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.links, l.address)
	if w.stream != nil && w.stream.link == l {
		// The wait for the replicas' stagger counts as part of this pause.
		window := min(time.Duration(w.resumeWithinMs)*time.Millisecond, resumeMax)
		earliest := min(window/2, headStart)
		w.rejoinAfter(earliest + rand.N(window-earliest+1))
	}
}

func (w *lightWorker) renew() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.stream; s != nil && s.isOpen {
		s.send(&wire.JoinPoolRequest{KeepAlive: &wire.Empty{}})
		s.link.output.Flush()
	}
}

// The callers of the remaining methods hold the lock.
func (w *lightWorker) onTopology(l *link, messages [][]byte, hasEnded bool) error {
	if hasEnded {
		return errors.New("the topology stream has ended")
	}
	for _, encoded := range messages {
		var report wire.Topology
		if err := proto.Unmarshal(encoded, &report); err != nil {
			return err
		}
		w.links[l.address] = l
		if isNewer(report.Leader, w.leader) {
			w.leader = report.Leader
		}
		w.join()
	}
	return nil
}

// Within one term, a leader can be succeeded by one with a higher node id.
func isNewer(a, b *wire.LeaderHint) bool {
	return a.GetTerm() > b.GetTerm() || a.GetTerm() == b.GetTerm() && a.GetNodeId() > b.GetNodeId()
}

func (w *lightWorker) rejoinAfter(pause time.Duration) {
	w.stream, w.joinAt = nil, time.Now().Add(pause)
	time.AfterFunc(pause, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.join()
	})
}

// join opens a stream, unless the session has one. A replica that stops leading ends that stream.
func (w *lightWorker) join() {
	l := w.links[w.leader.GetAddress()]
	if l == nil || w.stream != nil || time.Now().Before(w.joinAt) || w.lost.Load() > 0 {
		return
	}
	id := l.call("/quorate.v1.Pools/JoinPool",
		"quorate-forward", fmt.Sprint(w.leader.NodeId), "quorate-process", w.process, "quorate-digest", "1")
	w.stream = &lightStream{link: l, id: id}
	w.stream.send(&wire.JoinPoolRequest{Open: &wire.OpenPoolSession{
		Pool: pool, Name: w.name, TtlMs: uint64(ttl.Milliseconds()), SessionId: w.opened.GetSessionId(), Epoch: w.opened.GetEpoch(),
	}})
	l.output.Flush()
}

func (w *lightWorker) onSession(messages [][]byte, hasEnded bool) error {
	for _, encoded := range messages {
		var response wire.JoinPoolResponse
		if err := proto.Unmarshal(encoded, &response); err != nil {
			return err
		}
		switch {
		case response.Closed.GetWhy() == wire.SessionClosed_WHY_FENCED:
			w.lost.Add(1)
		case response.Opened != nil:
			w.opened, w.stream.isOpen, w.resumeWithinMs = response.Opened, true, response.Opened.ResumeWithinMs
			w.markOpened(response.Opened.SessionId)
			w.reportAll()
		case response.KeptAlive != nil:
			w.resumeWithinMs = response.KeptAlive.ResumeWithinMs
		case !w.stream.isOpen:
			w.stream.offer = response.Order
		case response.Order != nil:
			w.obey(response.Order)
		}
	}
	if hasEnded {
		w.rejoinAfter(jitter(reopenMax))
	}
	return nil
}

func (w *lightWorker) reportAll() {
	var digest uint64
	for id, state := range w.runs {
		if state == wire.RunReport_STATE_READY {
			hash := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, id.token), id.key...))
			digest ^= binary.BigEndian.Uint64(hash[:])
		}
	}
	isConfirmed := w.stream.offer != nil && w.stream.offer.Token == digest
	if isConfirmed {
		w.stream.report(runID{"", digest}, wire.RunReport_STATE_READY)
	}
	for id, state := range w.runs {
		if !isConfirmed || state != wire.RunReport_STATE_READY {
			w.stream.report(id, state)
		}
	}
}

// obey starts and stops a run in no time.
func (w *lightWorker) obey(order *wire.RunOrder) {
	id := runID{order.Key, order.Token}
	state, isKnown := w.runs[id]
	if order.Action == wire.RunOrder_ACTION_RUN {
		if !isKnown {
			w.items.Add(1)
			w.runs[id] = wire.RunReport_STATE_READY
			w.stream.report(id, wire.RunReport_STATE_READY)
		}
		return
	}
	if state == wire.RunReport_STATE_READY {
		w.items.Add(-1)
	}
	if order.Action == wire.RunOrder_ACTION_FORGET {
		delete(w.runs, id)
	} else if state != wire.RunReport_STATE_STOPPED {
		w.runs[id] = wire.RunReport_STATE_STOPPED
		w.stream.report(id, wire.RunReport_STATE_STOPPED)
	}
}
