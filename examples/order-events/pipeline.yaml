# Reads values from JSON text, masks a nested member, and makes a row for each part of the ordered kit.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: order-events}
spec:
  mode: job
  source: {name: events, file: {path: examples/order-events/events.ndjson}, schema: {payload: string}}
  steps:
    - mask: {customer.cards.number: partial}
    - {name: orders, filter: "payload ->> 'type' = 'order'"}
    - compute: {kit: "payload ->> '$.items[0].sku'"}
    - {name: parts, lookup: {file: {path: examples/order-events/parts.csv}, on: kit, onMany: all}}
    - drop: [payload]
  sink: {name: picking, file: {path: out/picking.ndjson}}
