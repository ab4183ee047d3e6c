package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"
)

const (
	startInterval = 4 * time.Millisecond
	// Each client has three connections, and a process has a limit of open files.
	clientsPerProcess = 3000
)

// A member counts what one client of the fleet sees.
type member struct {
	// When it last resumed its session, or got a watch event, in Unix nanoseconds.
	backAt                         atomic.Int64
	session                        atomic.Uint64
	items, stopped, lost, connects atomic.Int64
}

func (m *member) markBack() { m.backAt.Store(time.Now().UnixNano()) }

func (m *member) markOpened(session uint64) {
	if old := m.session.Swap(session); old != 0 && old != session {
		m.lost.Add(1)
	}
	m.markBack()
}

// runItem stands for the work on one item.
func (m *member) runItem(ctx context.Context) {
	m.items.Add(1)
	<-ctx.Done()
	m.items.Add(-1)
	m.stopped.Add(1)
}

func (m *member) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		m.connects.Add(1)
	}
	return conn, err
}

type totals struct {
	// The earliest and the latest backAt.
	FirstBackAt, LastBackAt        int64
	Items, Stopped, Lost, Connects int64
}

func (t *totals) add(other totals) {
	t.FirstBackAt, t.LastBackAt = min(t.FirstBackAt, other.FirstBackAt), max(t.LastBackAt, other.LastBackAt)
	t.Items += other.Items
	t.Stopped += other.Stopped
	t.Lost += other.Lost
	t.Connects += other.Connects
}

// A command is one byte of a client process's input. The response to each is the process's totals.
type command byte

const (
	report command = iota
	// One collection of thousands of clients' heaps delays them all, which no fleet of separate processes sees.
	pauseCollector
	resumeCollector
)

func serveClients(target store, endpoints []string) error {
	members := make([]member, min(clientsPerProcess, *size-*first))
	for i := range members {
		go func() { log.Fatal("a client has ended: ", target.runMember(endpoints, *first+i, &members[i])) }()
		time.Sleep(startInterval)
	}
	for input := make([]byte, 1); ; {
		if _, err := os.Stdin.Read(input); err != nil {
			return nil
		}
		switch command(input[0]) {
		case pauseCollector:
			debug.SetGCPercent(-1)
			runtime.GC()
		case resumeCollector:
			debug.SetGCPercent(100)
		}
		sum := totals{FirstBackAt: math.MaxInt64}
		for i := range members {
			m := &members[i]
			backAt := m.backAt.Load()
			sum.add(totals{backAt, backAt, m.items.Load(), m.stopped.Load(), m.lost.Load(), m.connects.Load()})
		}
		if err := json.NewEncoder(os.Stdout).Encode(sum); err != nil {
			return err
		}
	}
}

// A fleet has processes of its own, so that the writer does not queue behind its goroutines.
type fleet []clientProcess

type clientProcess struct {
	*exec.Cmd
	input  io.WriteCloser
	output *json.Decoder
}

func startFleet(endpoints []string) (f fleet, err error) {
	for first := 0; first < *size; first += clientsPerProcess {
		process := exec.Command(os.Args[0], append(os.Args[1:], "-fleet-of", strings.Join(endpoints, ","), "-first", fmt.Sprint(first))...)
		process.Stderr = os.Stderr
		input, err1 := process.StdinPipe()
		output, err2 := process.StdoutPipe()
		if err := errors.Join(err1, err2, process.Start()); err != nil {
			return nil, errors.Join(err, f.stop())
		}
		f = append(f, clientProcess{process, input, json.NewDecoder(output)})
	}
	return f, nil
}

func (f fleet) send(c command) (totals, error) {
	sum := totals{FirstBackAt: math.MaxInt64}
	for _, p := range f {
		var part totals
		if _, err := p.input.Write([]byte{byte(c)}); err != nil {
			return sum, err
		}
		if err := p.output.Decode(&part); err != nil {
			return sum, err
		}
		sum.add(part)
	}
	return sum, nil
}

func (f fleet) pids() (pids []int) {
	for _, p := range f {
		pids = append(pids, p.Process.Pid)
	}
	return pids
}

func (f fleet) stop() (err error) {
	for _, p := range f {
		err = errors.Join(err, p.input.Close(), p.Wait())
	}
	return err
}
