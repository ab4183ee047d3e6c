package testbed

import (
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"quorate/tests/launcher"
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

// StartReplicas runs the server, as launcher.Command describes it, on each node.
func StartReplicas(nodes []*Node, directory string, server []string, flags ...string) error {
	return Each(nodes, func(n *Node) error {
		n.Command = append(launcher.Command(n, nodes, directory, server...), flags...)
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
