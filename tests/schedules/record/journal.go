package record

import (
	"bytes"
	"encoding/json"
	"os"
)

// Journal is a file of events that several processes append to. A stalled log does not block it.
type Journal struct {
	writer, reader *os.File
	unread         bytes.Buffer
}

func OpenJournal(path string) (*Journal, error) {
	writer, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	reader, err := os.Open(path)
	return &Journal{writer: writer, reader: reader}, err
}

// Add stamps the event with the time. It panics on failure, because a lost event could hide an overlap.
func (j *Journal) Add(event Event) {
	event.At = Now()
	if err := json.NewEncoder(j.writer).Encode(event); err != nil {
		panic(err)
	}
}

// ReadNew returns the events that were added since the last call.
func (j *Journal) ReadNew() (events []Event) {
	if _, err := j.unread.ReadFrom(j.reader); err != nil {
		panic(err)
	}
	for line := range bytes.Lines(j.unread.Next(bytes.LastIndexByte(j.unread.Bytes(), '\n') + 1)) {
		var event Event
		if err := json.Unmarshal(line, &event); err != nil {
			panic(err)
		}
		events = append(events, event)
	}
	return events
}
