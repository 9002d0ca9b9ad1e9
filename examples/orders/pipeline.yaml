# Combines nested JSON orders from the web and flat CSV orders from the store into one table of order lines.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: order-lines, labels: {example: orders}}
spec:
  mode: job
  sources:
    - name: web
      file: {path: examples/orders/data/web.ndjson}
      schema:
        order_id: int64
        placed: timestamp
        customer: "struct<name: string, country: string>"
        lines: "list<struct<sku: string, quantity: int64>>"
    - name: store
      file: {path: examples/orders/data/store.csv}
      schema: {order_id: int64, placed: timestamp, sku: string, quantity: int64, till: int64}
  steps:
    # Web orders: one row per order line.
    - name: web-lines
      from: web
      flatten: {explode: lines}
    - name: web-flat
      flatten: {columns: [customer, lines]}
    - name: web-named
      rename: {lines_sku: sku, lines_quantity: quantity, customer_country: country}
    - name: web-orders
      compute: {channel: "'web'"}
    # Store orders already have one row per line.
    - name: store-orders
      from: store
      compute: {channel: "'store'"}
    # Union of both: columns that one input lacks (customer_name, country, till) are null.
    - name: all-orders
      from: [web-orders, store-orders]
      validate:
        rules: {some: quantity > 0, recent: "placed >= TIMESTAMPTZ '2025-04-01T00:00:00Z'"}
    - lookup: {table: products, on: [sku], select: [title, price], onMiss: dlq}
    - compute: {total: price * quantity}
    - select: [order_id, placed, channel, customer_name, country, till, sku, title, quantity, price, total]
  sinks:
    - name: lines
      file: {path: out/orders/lines.ndjson}
    - name: large
      when: total >= 300
      file: {path: out/orders/large.csv}
  dlq: {path: out/orders/dlq, maxRatio: 0.5}
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: products}
spec:
  file: {path: examples/orders/data/products.csv}
