apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: mask}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/customers.csv}}
  steps:
    - mask: {email: {method: partial, keep: 8}, name: redact}
  sink: {name: out, file: {path: out/mask.csv}}
