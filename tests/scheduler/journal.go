package main

import (
	"bytes"
	"encoding/json"
	"os"

	"quorate/tests/scheduler/check"
	"quorate/tests/schedules/record"
)

// journal is a file to which all processes append their events.
type journal struct{ file *os.File }

func openJournal(path string) (journal, error) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	return journal{file}, err
}

// add panics on failure, because a lost event could hide a violation.
func (j journal) add(event check.Event) {
	event.At = record.Now()
	if err := json.NewEncoder(j.file).Encode(event); err != nil {
		panic(err)
	}
}

func (j journal) read() (events []check.Event, err error) {
	text, err := os.ReadFile(j.file.Name())
	if err != nil {
		return nil, err
	}
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) {
		var event check.Event
		if err := json.Unmarshal(line, &event); err != nil {
			return nil, err
		}
		events = append(events, event)
	}
	return events, nil
}
