apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: aggregate}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}, eventTime: {column: at}}
  steps:
    - aggregate:
        key: [country]
        window: {size: 1h}
        compute:
          orders: count(DISTINCT id)
          large: sum(amount) FILTER (WHERE amount > 50)
          spread: max(amount) - min(amount)
  sink: {name: out, file: {path: out/aggregate.csv}}
