apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: validate}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - validate: {rules: {positive: amount > 0}}
  sink: {name: out, file: {path: out/validate.csv}}
  dlq: {maxRatio: 1}        # of so few rows one bad one would be too many
