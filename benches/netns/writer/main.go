// Command writer is the open-loop load of partial_failures.py, sites.py and balancer.py. It sends writes at a fixed rate until SIGTERM or
// the end of -duration, and prints one JSON line for each.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// Longer than the second that counts as success, so that a client has time to notice a stalled connection.
	writeTimeout = 5 * time.Second
	// One write in this many is larger than a packet.
	largeEvery = 20
	smallBytes = 100
	largeBytes = 4000
)

// result has its times in seconds of CLOCK_MONOTONIC, which the process that injects the fault also reads.
type result struct {
	Due   float64 `json:"due"`
	Ended float64 `json:"ended"`
	Error string  `json:"error,omitempty"`
}

func main() {
	api := flag.String("api", "", "native for Quorate's client, or etcd for etcd's")
	endpoints := flag.String("endpoints", "", "addresses, separated by commas")
	prefix := flag.String("prefix", "key", "the prefix of the keys")
	duration := flag.Duration("duration", time.Minute, "stop after this time")
	interval := flag.Duration("interval", time.Second/30, "the time between the starts of two writes")
	flag.Parse()
	connect, known := clients[*api]
	if !known || *endpoints == "" {
		log.Fatal("give -endpoints, and -api native or -api etcd")
	}
	put, err := connect(strings.Split(*endpoints, ","))
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, *duration)
	defer cancel()

	results := make(chan result)
	go write(ctx, put, *prefix, *interval, results)
	output := json.NewEncoder(os.Stdout)
	for one := range results {
		if err := output.Encode(one); err != nil {
			log.Fatal(err)
		}
	}
}

// write sends until ctx ends, and closes results once every write has one. A write's time runs from when it was due, so a
// writer that falls behind hides no delay.
func write(ctx context.Context, put putFunc, prefix string, interval time.Duration, results chan<- result) {
	var inFlight sync.WaitGroup
	began := monotonic()
	for n := 0; ctx.Err() == nil; n++ {
		due := began + time.Duration(n)*interval
		time.Sleep(due - monotonic())
		size := smallBytes
		if n%largeEvery == 0 {
			size = largeBytes
		}
		inFlight.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, writeTimeout)
			defer cancel()
			// Each value differs, so that no put leaves the state as it was.
			err := put(ctx, fmt.Sprintf("%s-%d", prefix, n%largeEvery), fmt.Appendf(nil, "%0*d", size, n))
			one := result{Due: due.Seconds(), Ended: monotonic().Seconds()}
			if err != nil {
				one.Error = err.Error()
			}
			results <- one
		})
	}
	inFlight.Wait()
	close(results)
}

func monotonic() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		log.Fatal(err)
	}
	return time.Duration(now.Nano())
}
