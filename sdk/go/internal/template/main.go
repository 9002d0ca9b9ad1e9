// A Conveyor transform. pipeline.yaml starts it; `go run .` serves it on 127.0.0.1:50051.
package main

import (
	"context"
	"math"
	"strconv"

	"conveyor/service"
	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
)

// addGross adds a column. To drop or reorder rows, keep the column service.Row with them.
// An error or a panic makes dead letters of the rows that cause it.
func addGross(_ context.Context, stage service.Stage, batch arrow.RecordBatch) (arrow.RecordBatch, error) {
	tax, err := strconv.ParseFloat(stage.Config["tax"], 64)
	if err != nil {
		return nil, err
	}
	amount, err := service.Column[*array.Float64](batch, "amount")
	if err != nil {
		return nil, err
	}
	gross := array.NewFloat64Builder(memory.DefaultAllocator)
	for i := range amount.Len() {
		if amount.IsNull(i) {
			gross.AppendNull()
		} else {
			gross.Append(math.Round(amount.Value(i)*(1+tax)*100) / 100)
		}
	}
	return service.WithColumn(batch, "gross", gross.NewArray()), nil
}

func main() {
	settings := []service.Setting{{Name: "tax", Doc: "The tax rate, such as 0.2.", Required: true}}
	service.Main(service.Info{Name: "add-gross", Settings: settings}, service.Transform{Apply: addGross})
}
