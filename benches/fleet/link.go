package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"net"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"
)

const (
	// No run receives this much, so a link never updates its windows.
	windowBytes = 1 << 30
	// A gRPC message follows a flag and its length.
	prefixBytes = 5
)

// A link is the least of gRPC that a light worker needs. It has neither TLS nor flow control.
//
// Its writes are buffered, and their errors are ignored: the reader sees the same failure.
type link struct {
	net.Conn
	address string
	input   *bufio.Reader
	output  *bufio.Writer
	framer  *http2.Framer
	// The id of the next call's stream.
	nextStream uint32
	// The start of each stream's next message.
	partial map[uint32][]byte
}

func newLink(conn net.Conn, address string) *link {
	l := &link{Conn: conn, address: address, nextStream: 1, partial: map[uint32][]byte{}}
	l.input, l.output = bufio.NewReaderSize(conn, 512), bufio.NewWriterSize(conn, 512)
	l.framer = http2.NewFramer(l.output, l.input)
	l.output.WriteString(http2.ClientPreface)
	l.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: windowBytes})
	l.framer.WriteWindowUpdate(0, windowBytes)
	return l
}

// call opens a stream. The metadata alternates between names and values.
func (l *link) call(method string, metadata ...string) (stream uint32) {
	fields := append([]string{
		":method", "POST", ":scheme", "http", ":path", method, ":authority", l.address, "content-type", "application/grpc", "te", "trailers",
	}, metadata...)
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for i := 0; i < len(fields); i += 2 {
		encoder.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]})
	}
	stream = l.nextStream
	l.nextStream += 2
	l.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true})
	return stream
}

func (l *link) send(stream uint32, message proto.Message, isLast bool) {
	encoded, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, prefixBytes, 64), message)
	if err != nil {
		panic(err)
	}
	binary.BigEndian.PutUint32(encoded[1:], uint32(len(encoded)-prefixBytes))
	l.framer.WriteData(stream, isLast, encoded)
}

// receive returns the messages that the frame completes, and whether it ends its stream.
func (l *link) receive(frame http2.Frame) (messages [][]byte, hasEnded bool, _ error) {
	switch frame := frame.(type) {
	case *http2.SettingsFrame:
		if !frame.IsAck() {
			l.framer.WriteSettingsAck()
		}
	case *http2.PingFrame:
		l.framer.WritePing(true, frame.Data)
	case *http2.GoAwayFrame:
		return nil, false, errors.New("the replica ends the connection")
	case *http2.RSTStreamFrame:
		return nil, true, nil
	case *http2.HeadersFrame:
		return nil, frame.StreamEnded(), nil
	case *http2.DataFrame:
		rest := append(l.partial[frame.StreamID], frame.Data()...)
		for len(rest) >= prefixBytes {
			end := prefixBytes + int(binary.BigEndian.Uint32(rest[1:]))
			if end > len(rest) {
				break
			}
			messages, rest = append(messages, rest[prefixBytes:end]), rest[end:]
		}
		l.partial[frame.StreamID] = rest
	}
	return messages, false, nil
}
