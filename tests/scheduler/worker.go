package main

import (
	"context"
	"net/rpc"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quorate "quorate/clients/go"
	pb "quorate/examples/scheduler/go/schedulerpb"
	"quorate/tests/scheduler/check"
	"quorate/tests/scheduler/testbed"
	"quorate/tests/schedules/record"
)

const (
	ttl = 3 * time.Second
	// A cancelled run keeps working for this long, so that a handover which does not wait for it overlaps.
	cleanup       = 200 * time.Millisecond
	writeInterval = 100 * time.Millisecond
	claimInterval = 200 * time.Millisecond
)

type workerConfig struct {
	Name, Journal, Store string
	Seeds                []string
	Control, Prepares    bool
}

type worker struct {
	workerConfig
	journal   journal
	store     *rpc.Client
	scheduler pb.SchedulerClient
	started   time.Duration
}

func runWorker(config workerConfig) (err error) {
	w := worker{workerConfig: config, started: record.Now()}
	if w.journal, err = openJournal(w.Journal); err != nil {
		return err
	}
	if w.store, err = rpc.Dial("tcp", w.Store); err != nil {
		return err
	}
	conn, err := quorate.NewConn(quorate.Config{Seeds: w.Seeds, RequestIDs: !w.Control})
	if err != nil {
		return err
	}
	w.scheduler = pb.NewSchedulerClient(conn)
	member := quorate.Worker{Pool: testbed.Pool, Name: w.Name, AllowOverlap: w.Control, TTL: ttl}
	if !w.Prepares {
		return member.Run(context.Background(), conn, w.runShard)
	}
	return member.RunPrepared(context.Background(), conn, w.prepareShard)
}

func (w *worker) prepareShard(ctx context.Context, shard quorate.ItemCopy) error {
	// A handler that waits this long for its token counts as a standby.
	brief, cancel := context.WithTimeout(ctx, ttl/3)
	defer cancel()
	item, err := shard.Ownership(brief)
	if err != nil {
		if item, err = shard.Ownership(ctx); err != nil {
			return err
		}
		w.journal.add(check.Event{Kind: check.Promoted, Host: w.Name})
	}
	item.Ready()
	return w.runShard(ctx, item)
}

func (w *worker) runShard(ctx context.Context, item quorate.Item) error {
	run := check.Run{Worker: w.Name, Shard: item.Key, Token: item.Token, Start: record.Now()}
	w.journal.add(check.Event{Kind: check.Started, Run: run})
	defer w.journal.add(check.Event{Kind: check.Ended, Run: run})
	var jobs sync.WaitGroup
	defer jobs.Wait()
	jobs.Go(func() {
		for ctx.Err() == nil {
			w.runJob(ctx, run)
		}
	})
	for ; ctx.Err() == nil; sleep(ctx, writeInterval) {
		w.write(run)
	}
	time.Sleep(cleanup)
	w.write(run)
	return nil
}

func (w *worker) write(run check.Run) {
	write := Write{Run: run, Token: run.Token}
	if w.Control {
		// Like a session's epoch, this belongs to the worker and not to the assignment.
		write.Token = uint64(w.started)
	}
	if err := w.store.Call("Store.Write", write, nil); err != nil {
		w.journal.add(check.Event{Kind: check.CallFailed, Run: run, Error: "the store: " + err.Error()})
	}
}

func (w *worker) runJob(ctx context.Context, run check.Run) {
	job, err := w.scheduler.Claim(ctx, &pb.ClaimRequest{Shard: run.Shard, Token: run.Token})
	if err != nil && ctx.Err() != nil {
		w.journal.add(check.Event{Kind: check.ClaimCancelled, Run: run})
	} else if status.Code(err) == codes.FailedPrecondition {
		w.journal.add(check.Event{Kind: check.ClaimRejected, Run: run})
	} else if err != nil {
		w.journal.add(check.Event{Kind: check.CallFailed, Run: run, Error: "Claim: " + err.Error()})
	}
	if job.GetId() == "" {
		sleep(ctx, claimInterval)
		return
	}
	w.journal.add(check.Event{Kind: check.Claimed, Run: run, ID: job.Id, Payload: job.Payload})
	_, err = w.scheduler.Finish(ctx, &pb.FinishRequest{Id: job.Id, Token: run.Token})
	if code := status.Code(err); code == codes.FailedPrecondition || code == codes.Aborted {
		w.journal.add(check.Event{Kind: check.FinishRejected, Run: run, ID: job.Id, Error: err.Error()})
	} else if err != nil && ctx.Err() == nil {
		w.journal.add(check.Event{Kind: check.CallFailed, Run: run, Error: "Finish: " + err.Error()})
	}
}

func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
}
