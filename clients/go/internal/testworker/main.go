// The Go worker of tests/workers, whose README describes its arguments and output.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	quorate "quorate/clients/go"
)

func main() {
	if len(os.Args) == 3 && os.Args[2] == "policy" {
		changePolicy(connect().Pool(os.Args[1]))
		return
	}
	if len(os.Args) == 3 {
		callPool(connect().Pool(os.Args[1]), os.Args[2])
		return
	}
	var workers sync.WaitGroup
	for name := range strings.SplitSeq(os.Args[2], ",") {
		workers.Go(func() {
			work(connect(), name)
		})
	}
	workers.Wait()
}

func connect() *quorate.Conn {
	conn, err := quorate.NewConnFromEnv(quorate.Config{})
	check(err)
	return conn
}

func work(conn *quorate.Conn, name string) {
	ttl, err := time.ParseDuration(os.Args[3] + "ms")
	check(err)
	worker := quorate.Worker{Pool: os.Args[1], Name: name, TTL: ttl, Zone: os.Getenv("ZONE")}
	worker.AllowOverlap = os.Args[4] == "overlap"
	if kind, isSet := os.LookupEnv("KIND"); isSet {
		worker.Labels = map[string]string{"kind": kind}
	}
	if os.Getenv("LEAVES_AT_ONCE") == "" {
		worker.DrainTimeout = 30 * time.Second
	}
	if slices.Contains(os.Args[5:], "stop-timeout") {
		worker.StopTimeout = time.Second
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if slices.Contains(os.Args[5:], "prepares") {
		check(worker.RunPrepared(ctx, conn, prepare))
		return
	}
	check(worker.Run(ctx, conn, handle))
}

func handle(ctx context.Context, item quorate.Item) error {
	fmt.Printf("start %s %d %s\n", item.Key, item.Token, item.Payload)
	defer fmt.Printf("stop %s %d\n", item.Key, item.Token)
	switch payload := string(item.Payload); {
	case payload == "fail" || slices.Contains(os.Args[5:], "broken"):
		return errors.New("cannot run " + item.Key)
	case payload == "panic":
		panic("cannot run " + item.Key)
	case payload == "garbled":
		return errors.New("cannot run " + item.Key + "\xff")
	case payload == "return":
		return nil
	case payload == "echo":
		return echo(ctx, item)
	case payload == "load":
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			item.Loading()
		}
	case payload == "stuck":
		defer time.Sleep(time.Hour)
		item.Ready()
	case payload == "linger":
		defer time.Sleep(500 * time.Millisecond)
		item.Ready()
	case payload != "silent":
		item.Ready()
	}
	<-ctx.Done()
	return ctx.Err()
}

func echo(ctx context.Context, item quorate.Item) (err error) {
	defer func() { check(item.Report([]byte("last"))) }()
	item.Ready()
	for value := item.Value(); err == nil; value, err = item.NextValue(ctx, value) {
		if errors.Is(item.Report(value), quorate.ErrReportTooLarge) {
			check(item.Report([]byte("refused")))
		}
	}
	return err
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
