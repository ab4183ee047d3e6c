package hosts

import (
	"bytes"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Log is the pipe for a host's standard output and error.
type Log struct {
	reader, writer *os.File
	reading        sync.WaitGroup
	text           bytes.Buffer
}

func newLog() (*Log, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	log := &Log{reader: reader, writer: writer}
	log.Resume()
	return log, nil
}

func (l *Log) Resume() {
	l.reader.SetReadDeadline(time.Time{})
	l.reading.Go(func() { l.text.ReadFrom(l.reader) })
}

func (l *Log) stopReading() {
	l.reader.SetReadDeadline(time.Now())
	l.reading.Wait()
}

// Stall fills the pipe with zeros until the kernel rejects even one byte.
func (l *Log) Stall() error {
	l.stopReading()
	// The pipe is opened again so that the host's own descriptor stays blocking.
	filler, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", l.writer.Fd()), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(filler)
	for zeros := make([]byte, 4096); len(zeros) > 0; {
		if _, err := unix.Write(filler, zeros); err == unix.EAGAIN {
			zeros = zeros[:len(zeros)/2]
		} else if err != nil {
			return err
		}
	}
	return nil
}

// Save ends the log and writes it to a file.
func (l *Log) Save(path string) error {
	l.stopReading()
	return os.WriteFile(path, bytes.ReplaceAll(l.text.Bytes(), []byte{0}, nil), 0o644)
}
