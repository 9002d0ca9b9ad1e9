// A transform that adds each flight's speed.
package main

import (
	"context"
	"errors"

	"conveyor/service"
	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
)

func addSpeed(_ context.Context, _ service.Stage, batch arrow.RecordBatch) (arrow.RecordBatch, error) {
	miles, noMiles := service.Column[*array.Int32](batch, "distance")
	minutes, noMinutes := service.Column[*array.Int32](batch, "air_time")
	if err := errors.Join(noMiles, noMinutes); err != nil {
		return nil, err
	}
	speed, bad := array.NewFloat64Builder(memory.DefaultAllocator), service.BadRows{}
	for i := range miles.Len() {
		if miles.IsNull(i) || minutes.IsNull(i) || minutes.Value(i) <= 0 {
			bad[i] = "the flight has no distance or no air time"
		}
		speed.Append(float64(miles.Value(i)) / (float64(minutes.Value(i)) / 60))
	}
	if len(bad) > 0 {
		return nil, bad
	}
	return service.WithColumn(batch, "speed_mph", speed.NewArray()), nil
}

func main() {
	service.Main(service.Info{Name: "speed"}, service.Transform{Apply: addSpeed})
}
