// Clients that write, watch and hold leases through a swap. For each line on standard input, the program checks that
// they have lost nothing, and prints the longest pause since the last check. The line "hold" instead stops the writes
// until the next line.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/tests/launcher"
)

const (
	clientCount = 3
	leaseTTL    = 60
	fillBatch   = 100
	valueBytes  = 400
)

var background = context.Background()

// Each write holds it for reading.
var writing sync.RWMutex

type worker struct {
	client *clientv3.Client
	prefix string
	lease  clientv3.LeaseID

	sync.Mutex
	// The revision of each key.
	acknowledged, watched map[string]int64
	longestPause          time.Duration
	lastRenewal           time.Time
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func start(config clientv3.Config, prefix string) *worker {
	// A member of etcd 3.5 can cancel a watch whose token another member has just issued.
	endpoints := config.Endpoints
	config.Endpoints = endpoints[:1]
	w := &worker{client: must(clientv3.New(config)), prefix: prefix, acknowledged: map[string]int64{}, watched: map[string]int64{}}
	w.lease = must(w.client.Grant(background, leaseTTL)).ID
	registered := must(w.client.Put(background, "session/"+prefix, "", clientv3.WithLease(w.lease)))
	go w.watch(w.client.Watch(background, prefix, clientv3.WithPrefix(), clientv3.WithRev(registered.Header.Revision)))
	w.client.SetEndpoints(endpoints...)
	go w.renew()
	go w.write()
	return w
}

func (w *worker) renew() {
	for range must(w.client.KeepAlive(background, w.lease)) {
		w.Lock()
		w.lastRenewal = time.Now()
		w.Unlock()
	}
	log.Fatal("a lease has ended")
}

func (w *worker) watch(responses clientv3.WatchChan) {
	var last int64
	for response := range responses {
		w.Lock()
		for _, event := range must(response.Events, response.Err()) {
			if event.Kv.ModRevision <= last {
				log.Fatalf("revision %d came after %d", event.Kv.ModRevision, last)
			}
			last = event.Kv.ModRevision
			w.watched[string(event.Kv.Key)] = last
		}
		w.Unlock()
	}
	log.Fatal("a watch has ended")
}

func (w *worker) write() {
	lastSuccess := time.Now()
	for number := 0; ; number++ {
		key := fmt.Sprint(w.prefix, number)
		writing.RLock()
		call, cancel := context.WithTimeout(background, 5*time.Second)
		response, err := w.client.Put(call, key, "")
		cancel()
		writing.RUnlock()
		if err == nil {
			w.Lock()
			w.acknowledged[key] = response.Header.Revision
			w.longestPause, lastSuccess = max(w.longestPause, time.Since(lastSuccess)), time.Now()
			w.Unlock()
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// await needs the lock, and releases it while it waits.
func (w *worker) await(what string, condition func() bool) {
	if condition() {
		return
	}
	w.Unlock()
	defer w.Lock()
	if err := launcher.Await(2*time.Minute, func() error {
		w.Lock()
		defer w.Unlock()
		if !condition() {
			return fmt.Errorf("timed out waiting for %s", what)
		}
		return nil
	}); err != nil {
		log.Fatal(err)
	}
}

func (w *worker) check() (writes int, pause time.Duration) {
	w.Lock()
	defer w.Unlock()
	writes = len(w.acknowledged)
	w.await("new writes", func() bool { return len(w.acknowledged) > writes+20 })
	stored := map[string]int64{}
	for _, pair := range must(w.client.Get(background, w.prefix, clientv3.WithPrefix())).Kvs {
		stored[string(pair.Key)] = pair.ModRevision
	}
	for _, seen := range []map[string]int64{w.acknowledged, w.watched} {
		for key, revision := range seen {
			if stored[key] != revision {
				log.Fatalf("%s had revision %d, and now has %d", key, revision, stored[key])
			}
		}
	}
	for key, revision := range stored {
		w.await("the event of "+key, func() bool { return w.watched[key] == revision })
	}
	if len(must(w.client.TimeToLive(background, w.lease, clientv3.WithAttachedKeys())).Keys) != 1 {
		log.Fatal("a lease has lost its key")
	}
	pause, w.longestPause = w.longestPause, 0
	return len(w.acknowledged), pause
}

func (w *worker) awaitRenewal(after time.Time) {
	w.Lock()
	defer w.Unlock()
	w.await("a renewal", func() bool { return w.lastRenewal.After(after) })
}

func fill(client *clientv3.Client, keys int) {
	for first := 0; first < keys; first += fillBatch {
		var puts []clientv3.Op
		for number := range fillBatch {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("data/%09d", first+number), strings.Repeat("x", valueBytes)))
		}
		must(client.Txn(background).Then(puts...).Commit())
	}
}

func main() {
	endpoints := flag.String("endpoints", "", "URLs, separated by commas")
	authority := flag.String("cacert", "", "the CA's file")
	certificate := flag.String("cert", "", "the client's certificate")
	key := flag.String("key", "", "the certificate's key")
	login := flag.String("user", "", "NAME:PASSWORD")
	keys := flag.Int("fill", 0, "keys to write first")
	flag.Parse()
	config := clientv3.Config{Endpoints: strings.Split(*endpoints, ","), Logger: zap.NewNop()}
	config.Username, config.Password, _ = strings.Cut(*login, ":")
	if *authority != "" {
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*authority)))
	}
	if *certificate != "" {
		config.TLS.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(*certificate, *key))}
	}
	fill(must(clientv3.New(config)), *keys)
	var workers []*worker
	for number := range clientCount {
		workers = append(workers, start(config, fmt.Sprintf("writes/%d/", number)))
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		if input.Text() == "hold" {
			writing.Lock()
			fmt.Println("no write is in flight")
			input.Scan()
			writing.Unlock()
		}
		began, total, longest := time.Now(), 0, time.Duration(0)
		for _, w := range workers {
			writes, pause := w.check()
			total, longest = total+writes, max(longest, pause)
			// This can take a third of the TTL.
			if input.Text() == "renewal" {
				w.awaitRenewal(began)
			}
		}
		fmt.Printf("%d writes and their events are intact; the longest pause was %.1f s\n", total, longest.Seconds())
	}
}
