package run

import (
	"errors"
	"fmt"
	"time"

	"quorate/tests/launcher"
	"quorate/tests/schedules/client"
	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

// This covers a lease that an election renewed, a client that gives up, and its restart.
const settleTimeout = 60 * time.Second

// settle waits until the faults have no more consequences, and reads the outcome from the store.
func (r *runner) settle() (err error) {
	healed := record.Now()
	// A deadline that a fault has set can still pass.
	time.Sleep(schedule.FenceTTL)
	unsettled := launcher.Await(settleTimeout, func() error {
		if err := r.clientsWork(healed); err != nil {
			return err
		}
		if _, err := launcher.Leader(r.members); err != nil {
			return err
		}
		return r.readSessions()
	})
	if unsettled != nil {
		r.result.Unsettled = errors.Join(unsettled, r.readSessions()).Error()
	}
	r.result.Commits, err = query(r.replicas[0], history)
	return err
}

// clientsWork requires a renewal by each running client since the given time, and a recent write.
func (r *runner) clientsWork(since time.Duration) error {
	err := errors.New("no coordinator writes")
	for _, n := range r.clients {
		if current := n.running(); current != nil {
			if r.latest(record.Renewed, current.name) < since {
				return fmt.Errorf("%v neither renews its session nor exits", current.name)
			}
			if r.isWriting(current.name) {
				err = nil
			}
		}
	}
	return err
}

func (r *runner) isWriting(process record.Process) bool {
	return record.Now()-r.latest(record.Wrote, process) < 500*time.Millisecond
}

// readSessions fails if the store and the running clients disagree.
func (r *runner) readSessions() error {
	r.result.Sessions, r.result.Active = nil, nil
	keys, err := query(r.replicas[0], sessionKeys)
	if err != nil {
		return err
	}
	for _, n := range r.clients {
		current := n.running()
		if current == nil {
			continue
		}
		if keys[client.SessionKey(current.name)] == "" {
			err = fmt.Errorf("%v runs without a session", current.name)
			continue
		}
		r.result.Sessions = append(r.result.Sessions, current.name)
		if keys[client.ActiveKey] == current.name.String() && r.isWriting(current.name) {
			r.result.Active = &current.name
		}
	}
	if r.result.Active == nil {
		return errors.New("no working coordinator has the role")
	}
	return err
}
