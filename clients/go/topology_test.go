package quorate

import (
	"strings"
	"testing"
	"time"

	"quorate/clients/go/internal/wire"
)

func (f *fake) waitForState(address, state string) {
	f.Helper()
	for !strings.Contains(f.conn.topology.describe(), address+state) {
		equal(f.T, f.ctx.Err(), nil)
		time.Sleep(time.Millisecond)
	}
}

func TestAnAddressThatLedToTheWrongReplicaIsDialedAgain(t *testing.T) {
	for why, impostor := range map[string]*wire.Topology{
		"belongs to another cluster": {ClusterId: []byte("other"), NodeId: 2},
		"has not joined":             {},
		"node 3 responds":            {ClusterId: []byte("fake"), NodeId: 3},
	} {
		f := newFake(t, Config{}, func(f *fake) { f.impostor.Store(impostor) })
		f.waitForState(f.listening[1], ": "+why)
		f.impostor.Store(nil)
		f.waitForState(f.listening[1], " has an open connection")
	}
}

func TestTheOnlyPathToAReplicaIsKeptAlthoughAnotherMemberAdvertisesIt(t *testing.T) {
	f := newFake(t, Config{}, func(f *fake) {
		f.seed = 2
		f.members[0].ClientAddress = "127.0.0.1:1"
		f.impostor.Store(&wire.Topology{ClusterId: []byte("fake"), NodeId: 1})
	})
	result := f.invoke("/test/Call")
	f.at(2).respond(&wire.Empty{})
	equal(t, <-result, nil)
}
