package testbed

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

// These mirror examples/scheduler/src/state.rs.
const (
	Shards        = 4
	Pool          = "shards"
	TablesPrefix  = "/tables/"
	JobsPrefix    = TablesPrefix + "jobs/"
	ReportsPrefix = TablesPrefix + "reports/"
)

type Job struct {
	Shard   string `json:"shard"`
	Payload string `json:"payload"`
	Owner   uint64 `json:"owner"`
	Leader  uint64 `json:"leader"`
}

// StartReplicas runs `scheduler serve` on each node.
func StartReplicas(nodes []*Node, binary, directory string, flags ...string) error {
	var members []string
	for _, n := range nodes {
		members = append(members, n.Name+"="+n.Address)
	}
	return Each(nodes, func(n *Node) error {
		n.Command = append([]string{
			binary, "serve", "--name", n.Name, "--replicas", strings.Join(members, ","), "--data-dir", filepath.Join(directory, n.Name),
		}, flags...)
		return n.Start()
	})
}

// Connect returns a plain gRPC connection, which follows no redirect and resends nothing.
func Connect(endpoint string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	redial := backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1, MaxDelay: 200 * time.Millisecond}
	return grpc.NewClient("passthrough:///"+endpoint, append(options,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: 5 * time.Second}))...)
}

func EtcdClient(endpoints []string, options ...grpc.DialOption) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: endpoints, DialOptions: options, Logger: zap.NewNop()})
}

// Leader returns the replica that all replicas name as the leader. It also works for etcd.
func Leader(replicas []*Node) (leader *Node, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	named := map[uint64]bool{}
	err = Each(replicas, func(n *Node) error {
		conn, err := Connect(n.Endpoint())
		if err != nil {
			return err
		}
		defer conn.Close()
		status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return err
		}
		named[status.Leader] = true
		if status.Leader != 0 && status.Leader == status.Header.MemberId {
			leader = n
		}
		return nil
	})
	if err == nil && (leader == nil || len(named) > 1) {
		err = errors.New("the replicas do not agree on a leader")
	}
	return leader, err
}

// CheckReady fails unless the replica has caught up.
func CheckReady(replica *Node) error {
	client := http.Client{Timeout: 5 * time.Second}
	response, err := client.Get("http://" + replica.Address + ":9091/readyz")
	if err != nil {
		return errors.Join(err, replica.CheckAlive())
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("/readyz: %s", response.Status)
	}
	return nil
}
