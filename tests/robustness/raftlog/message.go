package raftlog

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

// message holds the encoded values of a protobuf message by field number. Stored formats never change their numbers.
type message map[protowire.Number][][]byte

// parse panics on invalid input, which has passed its checksum.
func parse(data []byte) message {
	m := message{}
	for len(data) > 0 {
		number, _, size := protowire.ConsumeField(data)
		if size < 0 {
			panic(fmt.Sprint("a log entry is not a protobuf message: ", protowire.ParseError(size)))
		}
		_, _, tagSize := protowire.ConsumeTag(data)
		m[number], data = append(m[number], data[tagSize:size]), data[size:]
	}
	return m
}

func (m message) has(field protowire.Number) bool { return len(m[field]) > 0 }

func (m message) integer(field protowire.Number) int64 {
	if !m.has(field) {
		return 0
	}
	value, _ := protowire.ConsumeVarint(m[field][0])
	return int64(value)
}

func (m message) text(field protowire.Number) string {
	if !m.has(field) {
		return ""
	}
	value, _ := protowire.ConsumeString(m[field][0])
	return value
}

func (m message) child(field protowire.Number) message { return parse([]byte(m.text(field))) }

func (m message) children(field protowire.Number) (all []message) {
	for _, encoded := range m[field] {
		value, _ := protowire.ConsumeBytes(encoded)
		all = append(all, parse(value))
	}
	return all
}
