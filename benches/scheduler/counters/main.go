// Command counters measures concurrent increments of one row and of one row each, with transact or with etcd's STM.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/protobuf/types/known/wrapperspb"

	quorate "quorate/clients/go"
	"quorate/tests/scheduler/testbed"
)

const (
	table       = testbed.TablesPrefix + "counters/"
	callTimeout = 10 * time.Second
)

type bench struct {
	etcd      *clientv3.Client
	increment func(ctx context.Context, row string) error
	callers   int
	duration  time.Duration
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() (err error) {
	var b bench
	endpoints := flag.String("endpoints", "", "the cluster's client addresses, separated by commas")
	stm := flag.Bool("stm", false, "use etcd's STM instead of the counter service")
	flag.IntVar(&b.callers, "callers", 256, "the number of concurrent callers")
	flag.DurationVar(&b.duration, "duration", 20*time.Second, "the length of each measurement")
	flag.Parse()
	if *endpoints == "" || b.callers < 1 || b.duration <= 0 || flag.NArg() > 0 {
		return errors.New("give -endpoints; -callers and -duration must be positive")
	}
	seeds := strings.Split(*endpoints, ",")
	if b.etcd, err = testbed.EtcdClient(seeds); err != nil {
		return err
	}
	defer b.etcd.Close()
	b.increment = b.withSTM
	if !*stm {
		conn, err := quorate.NewConn(quorate.Config{Seeds: seeds, RequestIDs: true})
		if err != nil {
			return err
		}
		defer conn.Close()
		b.increment = func(ctx context.Context, row string) error {
			return conn.Invoke(ctx, "/bench.Counter/Increment", wrapperspb.String(row), new(wrapperspb.UInt64Value))
		}
	}
	if err := b.call("warm-up"); err != nil {
		return err
	}
	fmt.Println("| Rows | Updates per second | Failed calls |\n|--:|--:|--:|")
	return errors.Join(b.measure(b.callers), b.measure(1))
}

func (b *bench) withSTM(ctx context.Context, row string) error {
	_, err := concurrency.NewSTM(b.etcd, func(stm concurrency.STM) error {
		count, err := strconv.Atoi("0" + stm.Get(table+row))
		stm.Put(table+row, strconv.Itoa(count+1))
		return err
	}, concurrency.WithAbortContext(ctx))
	return err
}

func (b *bench) call(row string) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return b.increment(ctx, row)
}

// measure prints one line of the table. It fails if the rows do not add up to the calls.
func (b *bench) measure(rows int) error {
	var succeeded, failed atomic.Int64
	var callers sync.WaitGroup
	start := time.Now()
	prefix := fmt.Sprint(start.UnixNano(), "/")
	for caller := range b.callers {
		callers.Go(func() {
			for time.Since(start) < b.duration {
				if b.call(prefix+strconv.Itoa(caller%rows)) == nil {
					succeeded.Add(1)
				} else {
					failed.Add(1)
				}
			}
		})
	}
	callers.Wait()
	fmt.Printf("| %d | %.0f | %d |\n", rows, float64(succeeded.Load())/time.Since(start).Seconds(), failed.Load())
	sum, err := b.sum(prefix)
	if err == nil && (sum < succeeded.Load() || sum > succeeded.Load()+failed.Load()) {
		return fmt.Errorf("%d calls succeeded, but the rows add up to %d", succeeded.Load(), sum)
	}
	return err
}

func (b *bench) sum(prefix string) (sum int64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	stored, err := b.etcd.Get(ctx, table+prefix, clientv3.WithPrefix())
	if err != nil {
		return 0, err
	}
	for _, row := range stored.Kvs {
		count, err := strconv.ParseInt(string(row.Value), 10, 64)
		if err != nil {
			return 0, err
		}
		sum += count
	}
	return sum, nil
}
