package service

// DoExchange: transforms, lookups and sinks.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/flight"
	"github.com/apache/arrow-go/v18/arrow/memory"
)

var errNoResult = errors.New("the function returned neither a batch nor an error")

func (s *server) DoExchange(stream flight.FlightService_DoExchangeServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	var call request
	return s.handle(first.GetFlightDescriptor().GetCmd(), &call, func() error {
		ctx, in := stream.Context(), &incoming{stream: stream, next: first}
		out := &outgoing{stream: stream, limit: call.limit()}
		var failed []failedRow
		var err error
		if sink, ok := s.kind.(LedgerSink); ok && call.Op == "commit" {
			err = s.commit(ctx, sink, &call, in)
		} else if function := s.function(ctx, &call, out); function != nil {
			failed, err = applyAll(in, function)
		} else {
			return s.unsupported(call.Op)
		}
		if err != nil {
			return err
		}
		for group := range groups("errors", failed, out.limit) {
			if err := stream.Send(&flight.FlightData{AppMetadata: group}); err != nil {
				return err
			}
		}
		return stream.Send(&flight.FlightData{AppMetadata: []byte(`{"done":true}`)})
	})
}

// function returns what to do with each batch of a call, or nil if the service has no such operation.
func (s *server) function(ctx context.Context, call *request, out *outgoing) func(arrow.RecordBatch) error {
	switch kind := s.kind.(type) {
	case Transform:
		if call.Op == "transform" {
			return func(batch arrow.RecordBatch) error { return kind.respond(ctx, call.Stage, batch, out) }
		}
	case Lookup:
		if call.Op == "lookup" {
			return func(keys arrow.RecordBatch) error { return kind.respond(ctx, call.Stage, keys, out) }
		}
	case Sink:
		if call.Op == "write" {
			return func(batch arrow.RecordBatch) error { return kind.Write(ctx, call.Stage, batch) }
		}
	case LedgerSink:
		if call.Op == "check" {
			return func(batch arrow.RecordBatch) error {
				if kind.Check == nil {
					return nil
				}
				return kind.Check(ctx, call.Stage, batch)
			}
		}
	}
	return nil
}

func (t Transform) respond(ctx context.Context, stage Stage, batch arrow.RecordBatch, out *outgoing) error {
	result, err := t.Apply(ctx, stage, batch)
	if err != nil {
		return err
	}
	if result == nil {
		return errNoResult
	}
	if !result.Schema().HasField(Row) {
		if result.NumRows() != batch.NumRows() {
			return fmt.Errorf("the function returned %d rows for %d, without the column `%s`; "+
				"a function that drops, adds or reorders rows must keep that column of its input",
				result.NumRows(), batch.NumRows(), Row)
		}
		origins, err := Column[arrow.Array](batch, Row)
		if err != nil {
			return err
		}
		result = WithColumn(result, Row, origins)
	}
	schema := t.Schema
	if schema == nil {
		schema = result.Schema()
	}
	result, err = conform(result, arrow.NewSchema(append(withoutRow(schema), rowField), nil))
	if err != nil {
		return err
	}
	// Also without rows: only the column `_row` tells Conveyor that they were filtered out.
	return out.write(result, nil)
}

// infer finds the output's schema by calling the function with an empty batch.
func (t Transform) infer(ctx context.Context, describe *request) (_ *arrow.Schema, err error) {
	defer recoverInto(&err)
	given, err := flight.DeserializeSchema(describe.InputSchema, memory.DefaultAllocator)
	if err != nil {
		return nil, err
	}
	fields := slices.DeleteFunc(given.Fields(), func(field arrow.Field) bool {
		return len(t.Columns) > 0 && !slices.Contains(t.Columns, field.Name)
	})
	result, err := t.Apply(ctx, describe.Stage, emptyBatch(arrow.NewSchema(append(fields, rowField), nil)))
	if err != nil {
		return nil, err
	}
	if result == nil {
		return nil, errNoResult
	}
	return arrow.NewSchema(withoutRow(result.Schema()), nil), nil
}

func withoutRow(schema *arrow.Schema) []arrow.Field {
	return slices.DeleteFunc(schema.Fields(), func(field arrow.Field) bool { return field.Name == Row })
}

func (l Lookup) respond(ctx context.Context, stage Stage, keys arrow.RecordBatch, out *outgoing) error {
	result, err := l.Find(ctx, stage, keys)
	if errors.As(err, new(BadRows)) {
		return errors.New("a lookup cannot return BadRows")
	}
	if err == nil && result != nil && l.Schema != nil {
		result, err = conform(result, l.Schema)
	}
	if err != nil || result == nil {
		return err
	}
	return out.write(result, nil)
}

func applyAll(in *incoming, function func(arrow.RecordBatch) error) ([]failedRow, error) {
	// Conveyor may not read before it has sent everything.
	var batches []arrow.RecordBatch
	for batch, err := range in.batches {
		if err != nil {
			return nil, err
		}
		batches = append(batches, batch)
	}
	var all []failedRow
	offset := 0
	for _, batch := range batches {
		failed, err := apply(batch, offset, function)
		if err != nil {
			return nil, err
		}
		all, offset = append(all, failed...), offset+int(batch.NumRows())
	}
	return all, nil
}

// apply calls the function until it names no more bad rows.
func apply(batch arrow.RecordBatch, offset int, function func(arrow.RecordBatch) error) ([]failedRow, error) {
	var failed []failedRow
	// The index in the call of each remaining row, once one has failed.
	var rows []int
	for {
		var bad BadRows
		if err := function(batch); !errors.As(err, &bad) {
			return failed, err
		}
		if rows == nil {
			for i := range int(batch.NumRows()) {
				rows = append(rows, offset+i)
			}
		}
		indices := slices.Sorted(maps.Keys(bad))
		if len(indices) == 0 || indices[0] < 0 || indices[len(indices)-1] >= len(rows) {
			return nil, fmt.Errorf("BadRows needs at least one index, and all below %d", len(rows))
		}
		for _, index := range indices {
			failed = append(failed, failedRow{rows[index], shorten(bad[index])})
			rows[index] = -1
		}
		if rows = slices.DeleteFunc(rows, func(row int) bool { return row < 0 }); len(rows) == 0 {
			return failed, nil
		}
		var err error
		if batch, err = without(batch, indices); err != nil {
			return nil, err
		}
	}
}

// without removes the rows at these ascending indices.
func without(batch arrow.RecordBatch, indices []int) (arrow.RecordBatch, error) {
	columns := make([]arrow.Array, batch.NumCols())
	for i, column := range batch.Columns() {
		var runs []arrow.Array
		start := 0
		for _, end := range append(slices.Clip(indices), column.Len()) {
			if start < end {
				runs = append(runs, array.NewSlice(column, int64(start), int64(end)))
			}
			start = end + 1
		}
		var err error
		if columns[i], err = array.Concatenate(runs, memory.DefaultAllocator); err != nil {
			return nil, err
		}
	}
	return array.NewRecordBatch(batch.Schema(), columns, batch.NumRows()-int64(len(indices))), nil
}

func (s *server) commit(ctx context.Context, sink LedgerSink, call *request, in *incoming) error {
	defer s.lockLedger(call.Stage)()
	last, err := sink.Ledger(ctx, call.Stage)
	if err != nil {
		return err
	}
	ledger := Ledger{uint64(call.Ledger.Epoch), call.Ledger.Owner}
	if last.Epoch >= ledger.Epoch {
		for range in.batches {
		}
		return nil
	}
	complete := false
	counted := func(yield func(arrow.RecordBatch, error) bool) {
		var received number
		for batch, err := range in.batches {
			if !yield(batch, err) || err != nil {
				return
			}
			received += number(batch.NumRows())
		}
		if complete = received == call.Rows; !complete {
			yield(nil, fmt.Errorf("%w: the commit has %d rows instead of %d", ErrUnavailable, received, call.Rows))
		}
	}
	if err := sink.Commit(ctx, call.Stage, counted, ledger); err != nil || complete {
		return err
	}
	// It may stop early if another process has stored the epoch.
	if last, err = sink.Ledger(ctx, call.Stage); err != nil || last.Epoch >= ledger.Epoch {
		return err
	}
	return errors.New("the commit returned before it had read all batches")
}
