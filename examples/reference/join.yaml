apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: join}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}, eventTime: {column: at}}
  steps:
    # Each order with the customer's further orders in the next hour.
    - join:
        with: orders
        on: [customer]
        within: {before: 0s, after: 1h}
        type: left
        select: {id: next_id}
        where: next_id <> id
  sink: {name: out, file: {path: out/join.csv}}
