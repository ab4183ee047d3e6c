package run

import (
	"encoding/json"
	"slices"
	"strings"

	"quorate/tests/launcher"
	"quorate/tests/schedules/client"
	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

func (r *runner) replicaCommand(member launcher.Member) []string {
	if r.Setup != record.Etcd {
		return launcher.Command(member, r.members, r.memory(), r.Store, "serve")
	}
	// etcd's default timeouts elect a leader sooner than those of Milvus' chart.
	return launcher.Command(member, r.members, r.memory(), r.Store, "--pre-vote")
}

func (r *runner) clientCommand(n *node, process record.Process) (command []string) {
	config := client.Config{
		Process:   process,
		Candidate: slices.Contains(schedule.Candidates, schedule.Role(n.Name)),
		Style:     r.Schedule.Style,
		Endpoints: launcher.Endpoints(r.members),
		Journal:   r.journalPath(),
	}
	if r.Setup != record.Etcd {
		config.Endpoints = []string{"127.0.0.1:2379"}
		command = []string{r.Store, "proxy", "--seeds", strings.Join(launcher.Endpoints(r.members), ",")}
		if r.Setup == record.Fenced && config.Candidate {
			command = append(command, "--fence-ttl", schedule.FenceTTL.String())
		}
		command = append(command, "--")
	}
	encoded, _ := json.Marshal(config)
	return append(command, n.executable, "client", string(encoded))
}
