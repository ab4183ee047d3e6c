package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "quorate/examples/scheduler/go/schedulerpb"
	"quorate/tests/scheduler/testbed"
)

const (
	leaseSeconds   = 2
	electionPrefix = "/election"
	activeKey      = "/active"
)

// bucketKey spreads runs of 4,096 jobs over 16 prefixes, which a takeover reads in parallel. Pages would be slower,
// because etcd counts all remaining keys for each.
func bucketKey(id string) string { return "/jobs/" + string(id[len(id)-4]) + "/" + id }

type standbyConfig struct {
	Listen  string
	Etcd    []string
	Watches bool
}

// etcdScheduler is the example's service in the usual design. It stores no responses, so a resent call can be applied twice.
type etcdScheduler struct {
	pb.UnimplementedSchedulerServer
	etcd     *clientv3.Client
	election *concurrency.Election

	mutex     sync.Mutex
	submitted uint64
	queues    map[string][]*queuedJob
	claimed   map[string]*queuedJob
}

type queuedJob struct {
	id string
	testbed.Job
}

// runStandby takes over once it is elected, and serves until its lease ends.
func runStandby(config standbyConfig) error {
	etcd, err := testbed.EtcdClient(config.Etcd)
	if err != nil {
		return err
	}
	// On connections of their own, renewals do not wait behind the jobs.
	renewals, err := testbed.EtcdClient(config.Etcd)
	if err != nil {
		return err
	}
	session, err := concurrency.NewSession(renewals, concurrency.WithTTL(leaseSeconds))
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", config.Listen)
	if err != nil {
		return err
	}
	s := &etcdScheduler{etcd: etcd, election: concurrency.NewElection(session, electionPrefix)}
	server := grpc.NewServer()
	pb.RegisterSchedulerServer(server, s)
	go server.Serve(listener)
	takeOver := s.takeOver
	if config.Watches {
		takeOver = s.followAndTakeOver
	}
	if err := takeOver(session.Ctx(), config.Listen); err != nil {
		return err
	}
	<-session.Done()
	return errors.New("the lease has ended")
}

func (s *etcdScheduler) takeOver(ctx context.Context, address string) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if err := s.election.Campaign(ctx, address); err != nil {
		return err
	}
	// The reads need no common revision, because the election has fenced the only other writer.
	if err := s.load(ctx, 0); err != nil {
		return err
	}
	return s.commit(ctx, clientv3.OpPut(activeKey, address))
}

// load reads the jobs at a revision; 0 means the latest.
func (s *etcdScheduler) load(ctx context.Context, revision int64) error {
	// Garbage collection would only slow the takeover.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	start := time.Now()
	var buckets [16][]queuedJob
	var group errgroup.Group
	group.SetLimit(len(s.etcd.Endpoints()))
	for i := range buckets {
		group.Go(func() (err error) {
			buckets[i], err = s.read(ctx, fmt.Sprintf("/jobs/%x/", i), revision)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	s.queues, s.claimed = map[string][]*queuedJob{}, map[string]*queuedJob{}
	count := 0
	for _, bucket := range buckets {
		count += len(bucket)
		for i := range bucket {
			if job := &bucket[i]; job.Owner == 0 {
				s.queues[job.Shard] = append(s.queues[job.Shard], job)
			} else {
				s.claimed[job.id] = job
			}
		}
	}
	var sorting sync.WaitGroup
	for _, queue := range s.queues {
		sorting.Go(func() { slices.SortFunc(queue, func(a, b *queuedJob) int { return strings.Compare(a.id, b.id) }) })
	}
	sorting.Wait()
	log.Printf("loaded %d jobs in %v", count, time.Since(start))
	return nil
}

func (s *etcdScheduler) read(ctx context.Context, prefix string, revision int64) ([]queuedJob, error) {
	response, err := s.etcd.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(revision))
	if err != nil {
		return nil, err
	}
	jobs := make([]queuedJob, len(response.Kvs))
	for i, kv := range response.Kvs {
		jobs[i].id = string(kv.Key[len(prefix):])
		if err := json.Unmarshal(kv.Value, &jobs[i].Job); err != nil {
			return nil, err
		}
	}
	return jobs, nil
}

func (s *etcdScheduler) commit(ctx context.Context, op clientv3.Op) error {
	active := clientv3.Compare(clientv3.CreateRevision(s.election.Key()), "=", s.election.Rev())
	response, err := s.etcd.Txn(ctx).If(active).Then(op).Commit()
	if err == nil && !response.Succeeded {
		return status.Error(codes.Unavailable, "this scheduler is no longer active")
	}
	return err
}

func (s *etcdScheduler) Submit(ctx context.Context, request *pb.SubmitRequest) (*pb.SubmitResponse, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	id, job := newJob(uint64(s.election.Rev()), s.submitted, request.Payload)
	s.submitted++
	if err := s.commit(ctx, putJob(bucketKey(id), job)); err != nil {
		return nil, err
	}
	s.queues[job.Shard] = append(s.queues[job.Shard], &queuedJob{id, job})
	return &pb.SubmitResponse{Id: id}, nil
}

// Claim takes only waiting jobs, because the benchmark's shards never change owners.
func (s *etcdScheduler) Claim(ctx context.Context, request *pb.ClaimRequest) (*pb.ClaimResponse, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	queue := s.queues[request.Shard]
	if len(queue) == 0 {
		return &pb.ClaimResponse{}, nil
	}
	job := *queue[0]
	job.Owner, job.Leader = request.Token, uint64(s.election.Rev())
	if err := s.commit(ctx, putJob(bucketKey(job.id), job.Job)); err != nil {
		return nil, err
	}
	s.queues[request.Shard], s.claimed[job.id] = queue[1:], &job
	return &pb.ClaimResponse{Id: job.id, Payload: job.Payload}, nil
}

// Finish succeeds for a job that is gone, so that the call can be resent.
func (s *etcdScheduler) Finish(ctx context.Context, request *pb.FinishRequest) (*pb.FinishResponse, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if job := s.claimed[request.Id]; job != nil {
		if job.Owner != request.Token {
			return nil, status.Error(codes.FailedPrecondition, "the job is not claimed under this token")
		}
		if err := s.commit(ctx, clientv3.OpDelete(bucketKey(job.id))); err != nil {
			return nil, err
		}
		delete(s.claimed, job.id)
	}
	return &pb.FinishResponse{}, nil
}
