package quorate_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quorate "quorate/clients/go"
)

// Connect to a cluster, put an item into a pool, and list the items with their owners.
func Example() {
	conn, err := quorate.NewConn(quorate.Config{Seeds: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}})
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()

	// A call waits for a leader until its context ends, so give it a deadline.
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	pool := conn.Pool("shards")
	if err := pool.Put(ctx, "eu-1", []byte("s3://bucket/eu-1"), 1); err != nil {
		log.Fatal(err)
	}
	items, err := pool.List(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	for _, item := range items {
		fmt.Println(item.Key, item.State, item.Owner)
	}
}

// A worker runs its share of a pool's items, and hands them to the other workers on SIGTERM.
func ExampleWorker_Run() {
	conn, err := quorate.NewConnFromEnv(quorate.Config{}) // reads QUORATE_SEEDS
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()

	worker := quorate.Worker{Pool: "shards", Name: "worker-1", Address: "10.0.0.7:8080", DrainTimeout: 20 * time.Second}
	err = worker.Run(ctx, conn, func(ctx context.Context, item quorate.Item) error {
		item.Ready()
		for {
			// Send the token with each write, so that your storage can reject a former owner.
			fmt.Println("working on", item.Key, "with token", item.Token)
			select {
			case <-ctx.Done(): // The item must move.
				return nil
			case <-time.After(time.Second):
			}
		}
	})
	if err != nil {
		log.Fatal(err)
	}
}

// A worker loads each item while another worker still serves it, so that callers do not wait for the load.
func ExampleWorker_RunPrepared() {
	conn, err := quorate.NewConnFromEnv(quorate.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()

	// With a standby, each item is also loaded before its owner crashes.
	if err := conn.Pool("shards").SetPolicy(ctx, quorate.Standbys(1)); err != nil {
		log.Fatal(err)
	}
	worker := quorate.Worker{Pool: "shards", Name: "worker-1", Address: "10.0.0.7:8080", DrainTimeout: time.Minute}
	err = worker.RunPrepared(ctx, conn, func(ctx context.Context, shard quorate.ItemCopy) error {
		fmt.Println("loading", shard.Key) // Another worker may own the item, so only read.
		item, err := shard.Ownership(ctx)
		if err != nil {
			return err
		}
		// Send the token to your storage, and then read what the previous owner wrote since the load.
		fmt.Println("catching up with token", item.Token)
		item.Ready()
		<-ctx.Done() // Serve requests until the item must move.
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}

// A router sends a request to the owner of an item, and sends it again if that worker fails.
func ExampleRoutes_Call() {
	// fetch stands for a call to your worker's own gRPC service. It must be safe to repeat.
	var fetch func(ctx context.Context, address, key string) (string, error)

	conn, err := quorate.NewConnFromEnv(quorate.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	// Allow more than the workers' TTL, so that the call outlasts an owner that loses power.
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()

	routes, err := conn.Pool("shards").Routes(ctx) // Open the table once, and share it.
	if err != nil {
		log.Fatal(err)
	}
	defer routes.Close()

	var value string
	err = routes.CallIdempotent(ctx, "eu-1", func(ctx context.Context, owner quorate.Owner) (retry bool, err error) {
		value, err = fetch(ctx, owner.Address, owner.Key)
		return status.Code(err) == codes.Unavailable, err
	})
	switch {
	case errors.Is(err, quorate.ErrNoSuchItem):
		fmt.Println("there is no such shard")
	case err != nil:
		log.Fatal(err)
	default:
		fmt.Println(value)
	}
}

// A unit test takes a handler through the steps of a move, without a cluster.
func ExampleStartHandlerTest() {
	handler := func(ctx context.Context, shard quorate.ItemCopy) error {
		fmt.Println("loaded", shard.Key)
		item, err := shard.Ownership(ctx)
		if err != nil {
			return err
		}
		fmt.Println("serving with token", item.Token)
		item.Ready()
		<-ctx.Done()
		return nil
	}

	ctx := context.Background()
	test := quorate.StartHandlerTest(quorate.ItemCopy{Key: "eu-1", Weight: 1}, handler)
	if err := test.Prepared(ctx); err != nil {
		log.Fatal(err)
	}
	test.Promote(8)
	if err := errors.Join(test.Ready(ctx), test.Stop(ctx)); err != nil {
		log.Fatal(err)
	}
	// Output:
	// loaded eu-1
	// serving with token 8
}
