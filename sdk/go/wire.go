package service

// The JSON messages of proto/proto/conveyor/v1/service.proto, and Arrow batches over Flight.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"strconv"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/flight"
	"github.com/apache/arrow-go/v18/arrow/ipc"
	"github.com/apache/arrow-go/v18/arrow/memory"
)

const (
	contract            = 1
	maxRequestBytes     = 64 << 20
	defaultMessageBytes = 4 << 20
	// Room for the Flight envelope.
	envelopeBytes = 16 << 10
	// An error travels in gRPC's trailers, which many clients limit to 8 KiB, and a byte may be escaped as three.
	errorBytes = 2400
)

var rowField = arrow.Field{Name: Row, Type: arrow.PrimitiveTypes.Uint32}

// number is read from a JSON number or text.
type number uint64

func (n *number) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		return nil
	}
	value, err := strconv.ParseUint(string(bytes.Trim(text, `"`)), 10, 64)
	*n = number(value)
	return err
}

// request has the members of DescribeRequest, Call, ReadRequest and Ack.
type request struct {
	Op              string          `json:"op"`
	Stage           Stage           `json:"stage"`
	InputSchema     []byte          `json:"inputSchema"`
	MaxMessageBytes number          `json:"maxMessageBytes"`
	Rows            number          `json:"rows"`
	Split           string          `json:"split"`
	Position        json.RawMessage `json:"position"`
	Mode            string          `json:"mode"`
	MaxRows         number          `json:"maxRows"`
	Ledger          struct {
		Epoch number `json:"epoch"`
		Owner string `json:"owner"`
	} `json:"ledger"`
}

// limit is the most bytes of rows or metadata in one message of the response.
func (r *request) limit() int {
	most := int(r.MaxMessageBytes)
	if most <= 0 {
		most = defaultMessageBytes
	}
	return max(most-envelopeBytes, most/2)
}

type description struct {
	Contract        int       `json:"contract"`
	Name            string    `json:"name"`
	Kind            string    `json:"kind"`
	Version         string    `json:"version"`
	Settings        []Setting `json:"settings,omitempty"`
	OutputSchema    []byte    `json:"outputSchema,omitempty"`
	SchemaError     string    `json:"schemaError,omitempty"`
	InputColumns    []string  `json:"inputColumns,omitempty"`
	MaxMessageBytes int       `json:"maxMessageBytes"`
	Ledger          bool      `json:"ledger"`
	Splits          []string  `json:"splits,omitempty"`
}

func (t Transform) describe(d *description) {
	d.Kind, d.OutputSchema, d.InputColumns = "transform", serialize(t.Schema), t.Columns
}
func (l Lookup) describe(d *description) { d.Kind, d.OutputSchema = "lookup", serialize(l.Schema) }
func (s Source) describe(d *description) {
	d.Kind, d.OutputSchema, d.Splits = "source", serialize(s.Schema), s.Splits
}
func (Sink) describe(d *description)       { d.Kind = "sink" }
func (LedgerSink) describe(d *description) { d.Kind, d.Ledger = "sink", true }
func (Effect) describe(d *description)     { d.Kind = "effect" }

type failedRow struct {
	Row     int    `json:"row"`
	Message string `json:"message"`
}

func serialize(schema *arrow.Schema) []byte {
	if schema == nil {
		return nil
	}
	return flight.SerializeSchema(schema, memory.DefaultAllocator)
}

func emptyBatch(schema *arrow.Schema) arrow.RecordBatch {
	return array.NewRecordBuilder(memory.DefaultAllocator, schema).NewRecordBatch()
}

func shorten(text string) string {
	if len(text) > errorBytes {
		text = text[:errorBytes*2/3] + "\n...\n" + text[len(text)-errorBytes/3:]
	}
	return strings.ToValidUTF8(text, "")
}

// incoming is a request's stream without the messages that hold no Arrow data.
type incoming struct {
	stream flight.DataStreamReader
	next   *flight.FlightData
}

func (in *incoming) Recv() (*flight.FlightData, error) {
	for len(in.next.GetDataHeader()) == 0 {
		var err error
		if in.next, err = in.stream.Recv(); err != nil {
			return nil, err
		}
	}
	data := in.next
	in.next = nil
	return data, nil
}

// batches yields those that have rows. A request without rows may also lack a schema.
func (in *incoming) batches(yield func(arrow.RecordBatch, error) bool) {
	first, err := in.Recv()
	if errors.Is(err, io.EOF) {
		return
	}
	var reader *flight.Reader
	if err == nil {
		in.next = first
		reader, err = flight.NewRecordReader(in)
	}
	if err == nil {
		defer reader.Release()
		for reader.Next() {
			batch := reader.RecordBatch()
			batch.Retain()
			if batch.NumRows() > 0 && !yield(batch, nil) {
				return
			}
		}
		err = reader.Err()
	}
	if err != nil {
		yield(nil, err)
	}
}

// outgoing is a response's stream.
type outgoing struct {
	stream flight.DataStreamWriter
	limit  int
	writer *flight.Writer
	// For the next batch. The Flight writer would also attach it to the schema and to dictionaries.
	metadata []byte
}

func (out *outgoing) Send(data *flight.FlightData) error {
	data.AppMetadata = nil
	if ipc.NewMessage(memory.NewBufferBytes(data.DataHeader), memory.NewBufferBytes(nil)).Type() == ipc.MessageRecordBatch {
		data.AppMetadata = out.metadata
	}
	return out.stream.Send(data)
}

// write sends a batch in slices that fit a message, the last with the metadata.
// A single larger row is sent as it is, and Conveyor reports it.
func (out *outgoing) write(batch arrow.RecordBatch, metadata []byte) error {
	if rows := batch.NumRows(); rows > 1 {
		size, err := encodedSize(batch)
		if err != nil {
			return err
		}
		if size+len(metadata) > out.limit {
			var partial []byte
			if metadata != nil {
				partial = []byte("{}")
			}
			if err := out.write(batch.NewSlice(0, rows/2), partial); err != nil {
				return err
			}
			return out.write(batch.NewSlice(rows/2, rows), metadata)
		}
	}
	if out.writer == nil {
		out.writer = flight.NewRecordWriter(out, ipc.WithSchema(batch.Schema()))
	}
	out.metadata = metadata
	return out.writer.Write(batch)
}

type byteCount int

func (c *byteCount) Write(data []byte) (int, error) {
	*c += byteCount(len(data))
	return len(data), nil
}

func encodedSize(batch arrow.RecordBatch) (int, error) {
	payload, err := ipc.GetRecordBatchPayload(batch)
	if err != nil {
		return 0, err
	}
	defer payload.Release()
	var size byteCount
	_, err = payload.WritePayload(&size)
	return int(size), err
}

// groups yields JSON objects of about limit bytes at most, which hold the items under the key.
func groups[T failedRow | Rejected](key string, items []T, limit int) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var group []byte
		for i, item := range items {
			text, _ := json.Marshal(item) // Numbers, text and bytes always encode.
			if len(group) > 0 && len(group)+len(text) > limit {
				if !yield(fmt.Appendf(nil, `{%q:[%s]}`, key, group[1:])) {
					return
				}
				group = nil
			}
			group = append(append(group, ','), text...)
			if i == len(items)-1 {
				yield(fmt.Appendf(nil, `{%q:[%s]}`, key, group[1:]))
			}
		}
	}
}

// conform returns the schema's columns of a function's result.
func conform(batch arrow.RecordBatch, schema *arrow.Schema) (arrow.RecordBatch, error) {
	columns := make([]arrow.Array, schema.NumFields())
	for i, field := range schema.Fields() {
		column, err := Column[arrow.Array](batch, field.Name)
		if err != nil {
			return nil, fmt.Errorf("in the function's result, %w", err)
		}
		if !arrow.TypeEqual(column.DataType(), field.Type) {
			return nil, fmt.Errorf("the function returned `%s` as %s instead of %s", field.Name, column.DataType(), field.Type)
		}
		columns[i] = column
	}
	return array.NewRecordBatch(schema, columns, batch.NumRows()), nil
}
