package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	quorate "quorate/clients/go"
	pb "quorate/examples/scheduler/go/schedulerpb"
)

func main() {
	conn, err := quorate.NewConnFromEnv(quorate.Config{RequestIDs: true})
	if err != nil {
		log.Fatal(err)
	}
	scheduler := pb.NewSchedulerClient(conn)
	// The context ends when the shard moves to another worker.
	runShard := func(ctx context.Context, shard quorate.Item) error {
		for {
			job, err := scheduler.Claim(ctx, &pb.ClaimRequest{Shard: shard.Key, Token: shard.Token})
			if err != nil {
				return err
			}
			if job.Id == "" {
				time.Sleep(500 * time.Millisecond)
				continue
			}
			fmt.Printf("shard %s runs %s\n", shard.Key, job.Payload)
			if _, err := scheduler.Finish(ctx, &pb.FinishRequest{Id: job.Id, Token: shard.Token}); err != nil {
				return err
			}
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	worker := quorate.Worker{Pool: "shards", Name: os.Args[1], DrainTimeout: 20 * time.Second, StopTimeout: 3 * time.Second}
	if err := worker.Run(ctx, conn, runShard); err != nil {
		log.Fatal(err)
	}
}
