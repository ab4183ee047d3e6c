//go:build full

// Package woodpecker runs Milvus' write-ahead log, with its entries in local files and its metadata behind the proxy.
package woodpecker

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/zilliztech/woodpecker/common/config"
	"github.com/zilliztech/woodpecker/woodpecker"
	"github.com/zilliztech/woodpecker/woodpecker/log"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"

	"quorate/tests/go_clients/cluster"
	"quorate/tests/launcher"
)

const (
	// On local files woodpecker sleeps after each segment. Many logs, started evenly over that time, keep the store busy.
	logs         = 50
	segmentPause = 5 * time.Second
	// Woodpecker writes metadata only between segments, so the segments are tiny.
	segmentBytes    = 64
	segmentsPerStep = 10
	// The test must outlast the lease of the writer lock, which has 15 seconds.
	minDuration = 20 * time.Second
	minRounds   = 3
)

func TestNoEntryIsLostWhileReplicasFail(t *testing.T) {
	c, dir := cluster.Proxy(t), t.TempDir()
	client := connect(t, c, dir)
	for n := range logs {
		require.NoError(t, client.CreateLog(t.Context(), logName(n)))
	}
	// Woodpecker takes this lock itself only on object stores that lack conditional writes.
	lock, err := client.GetMetadataProvider().AcquireLogWriterLock(t.Context(), logName(0))
	require.NoError(t, err)

	written := writeDuringFaults(t, c, client)

	require.NoError(t, lock.GetSession().Ctx().Err(), "the writer lock's session has ended")
	_, err = connect(t, c, dir).GetMetadataProvider().AcquireLogWriterLock(t.Context(), logName(0))
	require.ErrorIs(t, err, concurrency.ErrLocked)

	// After these restarts, the segments can be found only through what the replicas have stored.
	require.NoError(t, client.Close(t.Context()))
	require.NoError(t, woodpecker.StopEmbedLogStore())
	restartAll(t, c)
	client = connect(t, c, dir)
	for n, ids := range written {
		reader := openReader(t, client, n)
		for i, id := range ids {
			read, err := readEntry(t.Context(), reader, n, i)
			require.NoError(t, err)
			require.Equal(t, id, read)
		}
		require.NoError(t, reader.Close(t.Context()))
	}
}

// workload has a writer for each log, and a reader that follows it. No call of either may fail.
type workload struct {
	stop                                   atomic.Bool
	entries, segmentsWritten, segmentsRead atomic.Int64
	written                                [logs][]log.LogMessageId
}

func (w *workload) write(ctx context.Context, writer log.LogWriter, n int, unread chan<- int) error {
	defer close(unread)
	for i := 0; !w.stop.Load(); i++ {
		result := writer.Write(ctx, &log.WriteMessage{Payload: []byte(payload(n, i))})
		if result.Err != nil {
			return fmt.Errorf("write %s: %w", payload(n, i), result.Err)
		}
		w.written[n] = append(w.written[n], *result.LogMessageId)
		w.entries.Add(1)
		if result.LogMessageId.EntryId == 0 {
			w.segmentsWritten.Add(1)
		}
		select {
		case unread <- i:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return writer.Close(ctx)
}

func (w *workload) follow(ctx context.Context, reader log.LogReader, n int, unread <-chan int) error {
	for i := range unread {
		id, err := readEntry(ctx, reader, n, i)
		if err != nil {
			return err
		}
		if id.EntryId == 0 {
			w.segmentsRead.Add(1)
		}
	}
	return reader.Close(ctx)
}

// writeDuringFaults returns the ids of each log's entries.
func writeDuringFaults(t *testing.T, c *cluster.Cluster, client woodpecker.Client) [logs][]log.LogMessageId {
	var w workload
	group, ctx := errgroup.WithContext(t.Context())
	for n := range logs {
		handle, err := client.OpenLog(ctx, logName(n))
		require.NoError(t, err)
		writer, err := handle.OpenLogWriter(ctx)
		require.NoError(t, err)
		reader, unread := openReader(t, client, n), make(chan int, 100)
		group.Go(func() error { return w.write(ctx, writer, n, unread) })
		group.Go(func() error { return w.follow(ctx, reader, n, unread) })
		time.Sleep(segmentPause / logs)
	}

	faults := injectFaults(t, c, func() {
		goal := w.segmentsWritten.Load() + segmentsPerStep
		require.Eventually(t, func() bool { return w.segmentsRead.Load() >= goal || ctx.Err() != nil },
			cluster.Timeout, 10*time.Millisecond, "the logs have stalled")
		require.NoError(t, context.Cause(ctx))
	})
	w.stop.Store(true)
	require.NoError(t, group.Wait())
	t.Logf("%d entries in %d segments during %d faults", w.entries.Load(), w.segmentsWritten.Load(), faults)
	return w.written
}

// injectFaults returns their number. The logs must advance while one replica is down, and after each restart of all.
func injectFaults(t *testing.T, c *cluster.Cluster, awaitProgress func()) (faults int) {
	awaitProgress()
	for round, began := 0, time.Now(); round < minRounds || time.Since(began) < minDuration; round++ {
		for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM, syscall.SIGSTOP} {
			// The leader, and then a follower.
			for _, offset := range []int{0, 1 + rand.N(2)} {
				replica := c.Replicas[(c.AwaitLeader()+offset)%len(c.Replicas)]
				if signal == syscall.SIGSTOP {
					require.NoError(t, replica.Signal(signal))
					awaitProgress()
					require.NoError(t, replica.Signal(syscall.SIGCONT))
				} else {
					require.NoError(t, launcher.Stop(signal, replica))
					awaitProgress()
					require.NoError(t, launcher.Start(replica))
				}
				faults++
			}
		}
		restartAll(t, c)
		awaitProgress()
		faults++
	}
	return faults
}

func restartAll(t *testing.T, c *cluster.Cluster) {
	require.NoError(t, launcher.Stop(syscall.SIGKILL, c.Replicas...))
	require.NoError(t, launcher.Start(c.Replicas...))
}

func connect(t *testing.T, c *cluster.Cluster, dir string) woodpecker.Client {
	settings, err := config.NewConfiguration()
	require.NoError(t, err)
	settings.Log.Level = "error"
	settings.Etcd.Endpoints = c.Endpoints
	settings.Woodpecker.Storage = config.StorageConfig{Type: "local", RootPath: dir}
	settings.Woodpecker.Client.SegmentRollingPolicy.MaxSize = segmentBytes
	etcd, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints})
	require.NoError(t, err)
	client, err := woodpecker.NewEmbedClient(t.Context(), settings, etcd, nil, false)
	require.NoError(t, err)
	t.Cleanup(func() {
		etcd.Close()
		require.NoError(t, woodpecker.StopEmbedLogStore())
	})
	return client
}

func openReader(t *testing.T, client woodpecker.Client, n int) log.LogReader {
	handle, err := client.OpenLog(t.Context(), logName(n))
	require.NoError(t, err)
	first := log.EarliestLogMessageID()
	reader, err := handle.OpenLogReader(t.Context(), &first, "reader")
	require.NoError(t, err)
	return reader
}

// readEntry fails unless the next entry is number i of log n.
func readEntry(ctx context.Context, reader log.LogReader, n, i int) (log.LogMessageId, error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.Timeout)
	defer cancel()
	entry, err := reader.ReadNext(ctx)
	if err != nil {
		return log.LogMessageId{}, fmt.Errorf("read %s: %w", payload(n, i), err)
	}
	if string(entry.Payload) != payload(n, i) {
		return log.LogMessageId{}, fmt.Errorf("read %q at %+v, expected %q", entry.Payload, *entry.Id, payload(n, i))
	}
	return *entry.Id, nil
}

func logName(n int) string {
	return fmt.Sprintf("wal-%02d", n)
}

func payload(n, i int) string {
	return fmt.Sprintf("%s entry %d", logName(n), i)
}
