# Run `--pipeline to-sqs`, then `--pipeline from-sqs`. The queue must exist.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: to-sqs}
spec:
  mode: job
  source: {name: in, file: {path: examples/reference/orders.csv}}
  sink:
    name: out
    sqs: {url: 'http://127.0.0.1:5000/123456789012/orders'}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: from-sqs}
spec:
  mode: job
  source:
    name: in
    sqs: {url: 'http://127.0.0.1:5000/123456789012/orders'}
    schema: {id: int64, customer: string}
  sink: {name: out, file: {path: out/sqs.ndjson}}
