// Package client is the program under test: it uses etcd's Go client as Milvus does, and in the same way on every setup.
package client

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

const (
	Prefix        = "by-dev/"
	SessionPrefix = Prefix + "meta/session/"
	ActiveKey     = SessionPrefix + "mixcoord"
	WriteKey      = Prefix + "kv/gid/timestamp"

	// RegisterSignal lets a process of generation 0 take its lease, so that all sessions renew in phase.
	RegisterSignal = syscall.SIGUSR1
	// ReconnectSignal makes the process close its connections.
	ReconnectSignal = syscall.SIGUSR2

	callTimeout = 10 * time.Second
	retryDelay  = 100 * time.Millisecond
)

type Config struct {
	Process   record.Process
	Candidate bool
	Style     schedule.Style
	Endpoints []string
	Journal   string
}

type program struct {
	Config
	journal *record.Journal
	etcd    *clientv3.Client
	lease   atomic.Int64
	conns   sync.Map
	// An orderly stop locks this for good, so that no work starts after the revoke.
	working sync.Mutex
}

// Main runs until SIGTERM. The process exits with Milvus' code 80 when its session ends.
func Main(config Config) (err error) {
	register, signals := make(chan os.Signal, 1), make(chan os.Signal, 2)
	signal.Notify(register, RegisterSignal)
	signal.Notify(signals, ReconnectSignal, syscall.SIGTERM)
	p := &program{Config: config}
	if p.journal, err = record.OpenJournal(config.Journal); err != nil {
		return err
	}
	p.etcd, err = clientv3.New(clientv3.Config{
		Endpoints:            config.Endpoints,
		DialTimeout:          5 * time.Second,
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 2 * time.Second,
		DialOptions:          []grpc.DialOption{grpc.WithContextDialer(p.dial)},
		Logger:               zap.NewNop(),
	})
	if err != nil {
		return err
	}
	go func() {
		p.get(ActiveKey)
		p.report(record.Connected, 0)
		if p.Process.Generation == 0 {
			<-register
		}
		p.startSession()
		if p.Candidate {
			p.lead(p.campaign())
		}
	}()
	for <-signals == ReconnectSignal {
		p.closeConnections()
	}
	p.working.Lock()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err = p.etcd.Revoke(ctx, p.leaseID())
	p.note("stops; error of the revoke: %v", err)
	return nil
}

func (p *program) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		p.conns.Store(address, conn)
	}
	return conn, err
}

func (p *program) closeConnections() {
	for _, conn := range p.conns.Range {
		conn.(net.Conn).Close()
	}
	p.report(record.Disconnected, 0)
}

func (p *program) call(name string, request func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	err := request(ctx)
	if err != nil {
		p.note("%s: %v", name, err)
	}
	return err == nil
}

func (p *program) retry(name string, request func(context.Context) error) (attempts int) {
	for attempts = 1; !p.call(name, request); attempts++ {
		time.Sleep(retryDelay)
	}
	return attempts
}

func (p *program) get(key string) (response *clientv3.GetResponse) {
	p.retry("get", func(ctx context.Context) (err error) {
		response, err = p.etcd.Get(ctx, key)
		return err
	})
	return response
}

func (p *program) report(kind record.Kind, epoch int64) {
	p.journal.Add(record.Event{Process: p.Process, Kind: kind, Epoch: epoch})
}

func (p *program) note(format string, args ...any) {
	p.journal.Add(record.Event{Process: p.Process, Kind: record.Note, Text: fmt.Sprintf(format, args...)})
}
