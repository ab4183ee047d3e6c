package launcher

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// Await returns the condition's last error if it does not hold in time.
func Await(timeout time.Duration, condition func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		if err := condition(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// Leader returns the replica that all replicas name as the leader.
func Leader[N Node](replicas []N) (leader N, err error) {
	named, found := map[string]bool{}, false
	for _, n := range replicas {
		var status struct {
			Leader string
			Header map[string]string
		}
		body, err := read(client.Post("http://"+n.member().Endpoint()+"/v3/maintenance/status", "application/json", strings.NewReader("{}")))
		if err == nil {
			err = json.Unmarshal(body, &status)
		}
		if err != nil {
			return leader, err
		}
		named[status.Leader] = true
		if status.Leader != "" && status.Leader == status.Header["member_id"] {
			leader, found = n, true
		}
	}
	if !found || len(named) > 1 {
		err = errors.New("the replicas do not agree on a leader")
	}
	return leader, err
}

// LeaderByMetrics returns the only replica that calls itself the leader. Unlike [Leader], it needs no login in a closed cluster.
func LeaderByMetrics(replicas []*Process) (*Process, error) {
	var leaders []*Process
	for _, replica := range replicas {
		metrics, err := read(client.Get("http://" + replica.Endpoint() + "/metrics"))
		if err != nil {
			return nil, err
		}
		if strings.Contains(string(metrics), "\netcd_server_is_leader 1\n") {
			leaders = append(leaders, replica)
		}
	}
	if len(leaders) != 1 {
		return nil, fmt.Errorf("%d replicas call themselves the leader", len(leaders))
	}
	return leaders[0], nil
}

// CheckReady fails unless the replica serves reads, or the proxy has a replica.
func (p *Process) CheckReady() error { return p.CheckReadyAt(p.clientPort) }

// CheckReadyAt calls /readyz on another port.
func (p *Process) CheckReadyAt(port int) error {
	_, err := read(client.Get(fmt.Sprintf("http://%s:%d/readyz", p.Address, port)))
	return errors.Join(err, p.CheckAlive())
}

// A connection from before a fault must not fail a later probe.
var client = http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

func read(response *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", response.Request.URL, response.Status)
	}
	return io.ReadAll(response.Body)
}
