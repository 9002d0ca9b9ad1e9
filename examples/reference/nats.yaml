# Run `--pipeline to-nats`, then `--pipeline from-nats`. The stream must exist.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: to-nats}
spec:
  mode: job
  source: {name: in, file: {path: examples/reference/orders.csv}}
  sink:
    name: out
    nats: {url: 'nats://127.0.0.1:4222', subject: orders}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: from-nats}
spec:
  mode: job
  source:
    name: in
    nats: {url: 'nats://127.0.0.1:4222', stream: orders}
    schema: {id: int64, customer: string}
  sink: {name: out, file: {path: out/nats.ndjson}}
