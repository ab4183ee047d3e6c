package quorate

import (
	"crypto/sha256"
	"encoding/binary"

	"quorate/clients/go/internal/wire"
)

// reportAll queues the reports for a new stream. If the ready runs have the digest that the leader has offered, it
// leaves them out, and returns the report that stands for them.
func (t *runTable) reportAll(offer *wire.RunOrder) (confirmation *wire.RunReport) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if offer != nil && offer.Token == t.digest() {
		confirmation = &wire.RunReport{State: wire.RunReport_STATE_READY, Token: offer.Token}
	}
	for _, r := range t.runs {
		t.makeDue(r)
		if confirmation == nil || r.state != wire.RunReport_STATE_READY {
			r.set(r.state)
		}
	}
	return confirmation
}

// digest is defined in pool.proto. The caller holds the lock.
func (t *runTable) digest() (digest uint64) {
	for id, r := range t.runs {
		if r.state == wire.RunReport_STATE_READY {
			hash := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, id.token), id.key...))
			digest ^= binary.BigEndian.Uint64(hash[:])
		}
	}
	return digest
}
