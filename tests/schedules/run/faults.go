package run

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"quorate/tests/launcher"
	"quorate/tests/schedules/client"
	"quorate/tests/schedules/hosts"
	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

// injectFaults returns when the last fault has ended.
func (r *runner) injectFaults(links []*hosts.LinkFault) error {
	return concurrently(len(links), func(i int) error {
		if err := r.inject(r.Schedule.Faults[i], links[i]); err != nil {
			return fmt.Errorf("%v: %w", r.Schedule.Faults[i], err)
		}
		return nil
	})
}

// prepareLinks returns nil for a fault that leaves the network alone.
func (r *runner) prepareLinks(fault schedule.Fault) (*hosts.LinkFault, error) {
	rules, ok := map[schedule.Kind]hosts.Rules{
		schedule.Partition:   hosts.DropAll,
		schedule.PowerOff:    hosts.DropAll,
		schedule.Loss:        hosts.DropEvery(fault.DropEvery),
		schedule.RefuseDials: hosts.RejectDials,
		schedule.StallConns:  hosts.DropEstablished,
	}[fault.Kind]
	if !ok {
		return nil, nil
	}
	if fault.Kind == schedule.PowerOff {
		fault.Peers = schedule.All
	}
	resolve := func(roles []schedule.Role) (found []*hosts.Host) {
		for _, role := range roles {
			found = append(found, r.roles[role].Host)
		}
		return found
	}
	return hosts.NewLinkFault(rules, resolve(fault.Targets), resolve(fault.Peers))
}

func (r *runner) inject(fault schedule.Fault, links *hosts.LinkFault) error {
	start, end := r.result.Start+fault.Start, r.result.Start+fault.End()
	time.Sleep(start - record.Now())
	if links != nil {
		if err := links.Inject(); err != nil {
			return err
		}
	}
	heals := make([]func() error, len(fault.Targets))
	err := concurrently(len(heals), func(i int) (err error) {
		target := r.roles[fault.Targets[i]]
		heals[i], err = r.hit(target, fault)
		// An earlier fault can have ended the process, which the checker will see.
		if errors.Is(err, os.ErrProcessDone) && fault.Start > 0 {
			r.note(target.Name, "has already exited")
			return nil
		}
		return err
	})
	if err := errors.Join(err, r.reportOnTime(record.Injected, fault, start)); err != nil {
		return err
	}

	time.Sleep(end - record.Now())
	if links != nil {
		packets, err := links.Heal()
		if err != nil {
			return err
		}
		r.note("", "%s hit %d packets", fault.Kind, packets)
	}
	err = concurrently(len(heals), func(i int) error {
		if heals[i] == nil {
			return nil
		}
		return heals[i]()
	})
	return errors.Join(err, r.reportOnTime(record.Healed, fault, end))
}

func (r *runner) reportOnTime(kind record.Kind, fault schedule.Fault, due time.Duration) error {
	r.journal.Add(record.Event{Kind: kind, Text: fmt.Sprintf("%v (%s)", fault, time.Now().UTC().Format("15:04:05.000"))})
	if late := record.Now() - due; late > tolerance {
		return fmt.Errorf("%v late", late.Round(time.Millisecond))
	}
	return nil
}

// hit injects the part of a fault that is on the host itself. The returned function, if any, checks its effect and ends it.
func (r *runner) hit(n *node, fault schedule.Fault) (heal func() error, err error) {
	resumed := record.Event{Host: n.Name, Kind: record.Resumed, Text: string(fault.Kind)}
	switch fault.Kind {
	case schedule.Pause:
		return freeze(n.Cgroup, func() { r.journal.Add(resumed) })
	case schedule.PauseProgram:
		pid, err := n.Find(n.executable)
		if err != nil {
			return nil, err
		}
		if err := n.Inner.Add(pid); err != nil {
			return nil, err
		}
		// The proxy runs throughout, so this thaw excuses no overlap.
		return freeze(n.Inner, func() {})
	case schedule.Kill, schedule.Stop, schedule.PowerOff:
		return terminate(n, fault.Kind)
	case schedule.SlowDisk:
		heal := n.Disk.Slow(fault.SyncDelay)
		return func() error {
			syncs := heal()
			r.note(n.Name, "%d syncs were delayed", syncs)
			// A slow leader can keep all entries from the other targets, so only the first is sure to sync.
			if syncs == 0 && n == r.roles[fault.Targets[0]] {
				return errors.New("no sync was delayed")
			}
			return nil
		}, nil
	case schedule.StallLog:
		return func() error { n.Log.Resume(); return nil }, n.Log.Stall()
	case schedule.Reconnect:
		return func() error {
			return launcher.Await(tolerance, func() error { return r.reported(record.Disconnected, n) })
		}, n.signal(client.ReconnectSignal)
	case schedule.Sigcont:
		r.journal.Add(resumed)
		return nil, n.signal(syscall.SIGCONT)
	}
	return nil, nil
}

func freeze(cgroup hosts.Cgroup, beforeThaw func()) (thaw func() error, err error) {
	return func() error {
		if !cgroup.Frozen() {
			return errors.New("the processes were not frozen")
		}
		beforeThaw()
		return cgroup.Thaw()
	}, cgroup.Freeze()
}

func terminate(n *node, kind schedule.Kind) (restart func() error, err error) {
	victim := n.hold()
	switch {
	case victim == nil:
		return nil, os.ErrProcessDone
	case kind == schedule.Kill:
		err = n.signal(syscall.SIGKILL)
	case kind == schedule.Stop:
		err = victim.process.Signal(syscall.SIGTERM)
	default:
		err = n.Cgroup.Kill()
	}
	return func() error {
		// The fault's length is also the grace period, so that the restart is on time in every setup.
		if err := errors.Join(n.Cgroup.Kill(), victim.awaitExit()); err != nil {
			return err
		}
		return n.start()
	}, err
}

func concurrently(count int, job func(int) error) error {
	errs := make([]error, count)
	var jobs sync.WaitGroup
	for i := range count {
		jobs.Go(func() { errs[i] = job(i) })
	}
	jobs.Wait()
	return errors.Join(errs...)
}
