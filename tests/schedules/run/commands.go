package run

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"quorate/tests/schedules/client"
	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

func (r *runner) endpoints() (endpoints []string) {
	for _, replica := range r.replicas {
		endpoints = append(endpoints, replica.Address+":2379")
	}
	return endpoints
}

func (r *runner) members(format string) string {
	var members []string
	for _, replica := range r.replicas {
		members = append(members, fmt.Sprintf(format, replica.Name, replica.Address))
	}
	return strings.Join(members, ",")
}

func (r *runner) replicaCommand(n *node) []string {
	common := []string{"--name", n.Name, "--data-dir", filepath.Join(r.memory(), n.Name)}
	if r.Setup != record.Etcd {
		return append([]string{r.Store, "serve", "--replicas", r.members("%s=%s")}, common...)
	}
	// etcd's default timeouts elect a leader sooner than those of Milvus' chart.
	clients, peers := "http://"+n.Address+":2379", "http://"+n.Address+":2380"
	return append([]string{
		r.Store, "--pre-vote", "--initial-cluster", r.members("%s=http://%s:2380"),
		"--listen-client-urls", clients, "--advertise-client-urls", clients,
		"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
	}, common...)
}

func (r *runner) clientCommand(n *node, process record.Process) (command []string) {
	config := client.Config{
		Process:   process,
		Candidate: slices.Contains(schedule.Candidates, schedule.Role(n.Name)),
		Style:     r.Schedule.Style,
		Endpoints: r.endpoints(),
		Journal:   r.journalPath(),
	}
	if r.Setup != record.Etcd {
		config.Endpoints = []string{"127.0.0.1:2379"}
		command = []string{r.Store, "proxy", "--seeds", strings.Join(r.endpoints(), ",")}
		if r.Setup == record.Fenced && config.Candidate {
			command = append(command, "--fence-ttl", schedule.FenceTTL.String())
		}
		command = append(command, "--")
	}
	encoded, _ := json.Marshal(config)
	return append(command, n.executable, "client", string(encoded))
}
