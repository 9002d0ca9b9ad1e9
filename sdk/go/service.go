// Package service turns Go functions into Conveyor sources, transforms, lookups, sinks and effects.
// docs/services.md in Conveyor's repository describes the contract.
//
//	func main() {
//		service.Main(service.Info{Name: "score"}, service.Transform{Apply: score})
//	}
//
// Functions are called from several goroutines at once. An error or a panic makes dead letters of the rows that cause it.
// Batches are in garbage-collected memory: do not release those that you get or return.
package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
)

// Row is the name of the last column of a transform's input. A function that drops, adds or reorders rows must return it.
const Row = "_row"

// ErrUnavailable, wrapped or not, says that the service's own backend is down.
// Conveyor waits and calls again, and no row becomes a dead letter.
var ErrUnavailable = errors.New("unavailable")

// BadRows is an error with a message for each bad index of a batch. A transform or sink returns it before writing anything.
// These rows become dead letters, and the function is called again with the others.
type BadRows map[int]string

func (b BadRows) Error() string { return fmt.Sprintf("%d bad rows", len(b)) }

// Info is what a service says about itself.
type Info struct {
	// Name is what manifests call it in `grpc: {service: NAME}`.
	Name    string
	Version string
	// Settings, if there are any, are the only keys that `config` may have.
	Settings []Setting
}

// Setting is a key of `config` in the manifest.
type Setting struct {
	Name     string `json:"name"`
	Doc      string `json:"doc"`
	Required bool   `json:"required"`
}

// Stage is the place of the service in a pipeline.
type Stage struct {
	Pipeline string            `json:"pipeline"`
	Name     string            `json:"name"`
	Config   map[string]string `json:"config"`
}

// Kind is a [Transform], [Lookup], [Source], [Sink], [LedgerSink] or [Effect].
type Kind interface {
	describe(*description)
}

// Transform computes rows from rows.
type Transform struct {
	// Schema is that of the result, without [Row]. If nil, it is found by calling Apply with an empty batch.
	Schema *arrow.Schema
	// Columns are those that Apply gets; all if empty.
	Columns []string
	Apply   func(ctx context.Context, stage Stage, batch arrow.RecordBatch) (arrow.RecordBatch, error)
}

// Lookup finds rows by key.
type Lookup struct {
	// Schema includes the key columns.
	Schema *arrow.Schema
	// Find returns the rows that have these distinct keys.
	Find func(ctx context.Context, stage Stage, keys arrow.RecordBatch) (arrow.RecordBatch, error)
}

// Source produces rows.
type Source struct {
	Schema *arrow.Schema
	// Splits are read independently. There is one, "default", if empty.
	Splits []string
	// Read emits the chunks of a split and returns nil when it is exhausted. It should return when emit fails or ctx is done,
	// which includes shutdown; the split is then read again later. Emit blocks while Conveyor has no credit.
	Read func(ctx context.Context, request ReadRequest, emit func(Chunk) error) error
	// Ack, if set, is called when the rows up to a position are committed.
	Ack func(ctx context.Context, stage Stage, split string, position json.RawMessage) error
}

// ReadRequest is what a source is asked to read.
type ReadRequest struct {
	Stage Stage
	Split string
	// Position is that of the last chunk that Conveyor has, or nil to read from the beginning.
	Position  json.RawMessage
	Streaming bool
	// MaxRows is the preferred number of rows in a chunk.
	MaxRows int
}

// Chunk holds rows of a source. Reading again from a position must give the same rows in the same order.
type Chunk struct {
	// Rows may be nil.
	Rows arrow.RecordBatch
	// Position says where to continue after these rows. It is encoded as JSON and must not be null.
	Position any
	Rejected []Rejected
}

// Rejected is a record that could not be read. It becomes a dead letter.
type Rejected struct {
	Record  []byte `json:"record,omitempty"`
	Message string `json:"message"`
}

// Sink writes rows at least once.
type Sink struct {
	// Write returns when the rows are durable.
	Write func(ctx context.Context, stage Stage, batch arrow.RecordBatch) error
}

// LedgerSink writes rows exactly once. It keeps one [Ledger] for each pipeline and stage name.
type LedgerSink struct {
	// Check, if set, returns [BadRows] for rows that Commit could not write. It writes nothing.
	Check func(ctx context.Context, stage Stage, batch arrow.RecordBatch) error
	// Ledger returns what the last Commit stored, or the zero value.
	Ledger func(ctx context.Context, stage Stage) (Ledger, error)
	// Commit stores all batches and the ledger in one transaction. It must roll back if batches yields an error.
	//
	// Within a process, commits of a stage do not overlap and an epoch that is stored already is skipped. If several processes
	// share the destination, read the ledger again in the transaction, and write nothing unless its epoch is below this one.
	Commit func(ctx context.Context, stage Stage, batches iter.Seq2[arrow.RecordBatch, error], ledger Ledger) error
}

// Ledger is the last commit of a sink. Store both fields unchanged.
type Ledger struct {
	Epoch uint64 `json:"epoch"`
	Owner string `json:"owner"`
}

// Effect runs next to a pipeline, without rows.
type Effect struct {
	// Run should return when ctx is done, which includes shutdown.
	Run func(ctx context.Context, stage Stage) error
}

// WithColumn returns the batch with a nullable column that replaces the one of this name, or is appended. No data is copied.
func WithColumn(batch arrow.RecordBatch, name string, values arrow.Array) arrow.RecordBatch {
	fields, columns := batch.Schema().Fields(), slices.Clone(batch.Columns())
	field := arrow.Field{Name: name, Type: values.DataType(), Nullable: true}
	if at := batch.Schema().FieldIndices(name); len(at) > 0 {
		fields[at[0]], columns[at[0]] = field, values
	} else {
		fields, columns = append(fields, field), append(columns, values)
	}
	return array.NewRecordBatch(arrow.NewSchema(fields, nil), columns, batch.NumRows())
}

// Column returns the column of this name as an array of type T, such as *array.Int64.
func Column[T arrow.Array](batch arrow.RecordBatch, name string) (T, error) {
	var none T
	at := batch.Schema().FieldIndices(name)
	if len(at) == 0 {
		return none, fmt.Errorf("there is no column `%s`", name)
	}
	column, ok := batch.Column(at[0]).(T)
	if !ok {
		return none, fmt.Errorf("the column `%s` is %T, not %T", name, batch.Column(at[0]), none)
	}
	return column, nil
}
