package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
)

const startInterval = 4 * time.Millisecond

// A member counts what one client of the fleet sees.
type member struct {
	// When it last resumed its session, or got a watch event, in Unix nanoseconds.
	backAt             atomic.Int64
	session            atomic.Uint64
	items, lost, dials atomic.Int64
}

func (m *member) markBack() { m.backAt.Store(time.Now().UnixNano()) }

func (m *member) countDials() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		m.dials.Add(1)
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	})
}

type totals struct {
	// The earliest and the latest backAt.
	FirstBackAt, LastBackAt int64
	Items, Lost, Dials      int64
}

// serveFleet runs the clients, and prints their totals for each byte of its input.
func serveFleet(target store, endpoints []string) error {
	members := make([]member, *size)
	for i := range members {
		go func() { log.Fatal("a client has ended: ", target.runMember(endpoints, i, &members[i])) }()
		time.Sleep(startInterval)
	}
	for {
		if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
			return nil
		}
		sum := totals{FirstBackAt: members[0].backAt.Load()}
		for i := range members {
			m := &members[i]
			sum.FirstBackAt, sum.LastBackAt = min(sum.FirstBackAt, m.backAt.Load()), max(sum.LastBackAt, m.backAt.Load())
			sum.Items += m.items.Load()
			sum.Lost += m.lost.Load()
			sum.Dials += m.dials.Load()
		}
		if err := json.NewEncoder(os.Stdout).Encode(sum); err != nil {
			return err
		}
	}
}

// A fleet is a process of its own, so that the writer does not queue behind its goroutines.
type fleet struct {
	*exec.Cmd
	input  io.WriteCloser
	output *json.Decoder
}

func startFleet(endpoints []string) (*fleet, error) {
	command := exec.Command(os.Args[0], append(os.Args[1:], "-fleet-of", strings.Join(endpoints, ","))...)
	command.Stderr = os.Stderr
	input, err1 := command.StdinPipe()
	output, err2 := command.StdoutPipe()
	return &fleet{command, input, json.NewDecoder(output)}, errors.Join(err1, err2, command.Start())
}

func (f *fleet) totals() (sum totals, err error) {
	if _, err = f.input.Write([]byte{0}); err == nil {
		err = f.output.Decode(&sum)
	}
	return sum, err
}

func (f *fleet) stop() error { return errors.Join(f.input.Close(), f.Wait()) }
