package client

import (
	"context"
	"strconv"
	"time"

	"quorate/tests/schedules/record"
	"quorate/tests/schedules/schedule"
)

const (
	pollInterval  = 100 * time.Millisecond
	tickInterval  = 10 * time.Millisecond
	writeInterval = 200 * time.Millisecond
)

func (p *program) isFirst(role schedule.Role) bool {
	return p.Process == record.Process{Host: string(role)}
}

// campaign returns when this process has the role.
func (p *program) campaign() (epoch int64) {
	for p.isFirst(schedule.Standby) && p.get(ActiveKey).Count == 0 {
		time.Sleep(tickInterval)
	}
	revision, won := p.create(ActiveKey)
	if !won {
		p.report(record.Waiting, 0)
	}
	for !won {
		if p.Style == schedule.Poll || !p.awaitDeletion(ActiveKey, revision) {
			time.Sleep(pollInterval)
		}
		revision, won = p.create(ActiveKey)
	}
	return revision
}

// lead never checks that it still has the role, because Milvus does not.
func (p *program) lead(epoch int64) {
	p.report(record.Won, epoch)
	go p.every(tickInterval, func() { p.report(record.Tick, epoch) })
	if !p.isFirst(schedule.Active) {
		time.Sleep(schedule.LoadTime)
	}
	// No write waits for another, so that one silent etcd member causes no gap.
	p.every(writeInterval, func() {
		go p.call("put", func(ctx context.Context) error {
			response, err := p.etcd.Put(ctx, WriteKey, strconv.FormatInt(epoch, 10))
			if err == nil {
				p.journal.Add(record.Event{Process: p.Process, Kind: record.Wrote, Epoch: epoch, Revision: response.Header.Revision})
			}
			return err
		})
	})
}

func (p *program) every(interval time.Duration, work func()) {
	for ; ; time.Sleep(interval) {
		p.working.Lock()
		work()
		p.working.Unlock()
	}
}
