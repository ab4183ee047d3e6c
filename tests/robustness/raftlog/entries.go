// Package raftlog reads the writes that a cluster has applied from its replicas' logs, as etcd's checks do from its WAL.
//
// docs/internals/storage.md describes the format.
package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

const (
	voteRecord = iota
	entryRecord
	commitRecord
	truncateRecord
	purgeRecord
	checkpointRecord

	commandEntry = 2
	voteBytes    = 17
)

// A killed replica leaves padding after its last record.
const firstPaddingByte = 0xff

type position struct{ term, leader, index uint64 }

type entry struct {
	position
	kind    byte
	payload string
}

// committedEntries merges the logs, because a replica that received a snapshot lacks some entries.
// A purge deletes only full chunks, so a short run leaves all entries in the files.
func committedEntries(directories []string) ([]entry, error) {
	committed := map[uint64]entry{}
	for _, directory := range directories {
		entries, err := readLog(filepath.Join(directory, "log"))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", directory, err)
		}
		for _, e := range entries {
			if other, found := committed[e.index]; found && other != e {
				return nil, fmt.Errorf("two replicas have committed different entries at index %d", e.index)
			}
			committed[e.index] = e
		}
	}
	var entries []entry
	for i, index := range slices.Sorted(maps.Keys(committed)) {
		if index != uint64(i) {
			return nil, fmt.Errorf("no replica has committed the entry at index %d", i)
		}
		entries = append(entries, committed[index])
	}
	return entries, nil
}

// readLog returns the entries that one replica knew to be committed.
func readLog(directory string) (committed []entry, err error) {
	chunks, err := os.ReadDir(directory)
	if err != nil {
		return nil, err
	}
	var pending []entry
	for _, chunk := range chunks {
		data, err := os.ReadFile(filepath.Join(directory, chunk.Name()))
		if err != nil {
			return nil, err
		}
		for len(data) > 0 && data[0] != firstPaddingByte {
			recordType, record, size, err := readRecord(data)
			// A kill can interrupt the last write.
			if errors.Is(err, io.ErrUnexpectedEOF) {
				break
			} else if err != nil {
				return nil, err
			}
			data = data[size:]
			switch recordType {
			case entryRecord:
				// An entry that does not continue the log follows a truncation or a snapshot.
				previous := slices.IndexFunc(pending, func(e entry) bool { return e.index+1 == record.index })
				pending = append(pending[:previous+1], record)
			case commitRecord, purgeRecord:
				last := slices.IndexFunc(pending, func(e entry) bool { return e.position == record.position })
				committed, pending = append(committed, pending[:last+1]...), pending[last+1:]
				if recordType == purgeRecord {
					pending = slices.DeleteFunc(pending, func(e entry) bool { return e.index <= record.index })
				}
			}
		}
	}
	return committed, nil
}

// readRecord returns a commit or a purge as an entry that has only a position.
func readRecord(data []byte) (recordType uint32, record entry, size int, err error) {
	r := reader{data: data}
	switch recordType = r.uint32(); recordType {
	case voteRecord:
		r.take(voteBytes)
	case entryRecord:
		record.position, record.kind = r.position(), r.take(1)[0]
		length, _ := r.uint32(), r.uint32()
		record.payload = string(r.take(int(length)))
	case commitRecord, purgeRecord:
		record.position = r.position()
	case truncateRecord:
		if r.flag() {
			r.position()
		}
	case checkpointRecord:
		r.take(1)
		if r.flag() {
			r.take(voteBytes)
		}
		for range 3 {
			if r.flag() {
				r.position()
			}
		}
		r.take(1)
	default:
		return 0, record, 0, fmt.Errorf("a record has the unknown type %d", recordType)
	}
	body := r.offset
	checksum := r.uint64()
	if r.offset > len(data) {
		err = io.ErrUnexpectedEOF
	} else if checksum != uint64(crc32.ChecksumIEEE(data[:body])) {
		err = errors.New("the checksum of a record does not match")
	}
	return recordType, record, r.offset, err
}

// reader returns zeros beyond the end of its data.
type reader struct {
	data   []byte
	offset int
}

func (r *reader) take(size int) []byte {
	if r.offset += size; r.offset > len(r.data) {
		return make([]byte, size)
	}
	return r.data[r.offset-size : r.offset]
}

func (r *reader) flag() bool         { return r.take(1)[0] == 1 }
func (r *reader) uint32() uint32     { return binary.BigEndian.Uint32(r.take(4)) }
func (r *reader) uint64() uint64     { return binary.BigEndian.Uint64(r.take(8)) }
func (r *reader) position() position { return position{r.uint64(), r.uint64(), r.uint64()} }
