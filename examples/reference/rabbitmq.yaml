# Run `--pipeline to-rabbitmq`, then `--pipeline from-rabbitmq`. The queue must exist.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: to-rabbitmq}
spec:
  mode: job
  source: {name: in, file: {path: examples/reference/orders.csv}}
  sink:
    name: out
    rabbitmq: {url: 'amqp://127.0.0.1:5672', queue: orders}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: from-rabbitmq}
spec:
  mode: job
  source:
    name: in
    rabbitmq: {url: 'amqp://127.0.0.1:5672', queue: orders, uniqueIds: true}
    schema: {id: int64, customer: string}
  sink: {name: out, file: {path: out/rabbitmq.ndjson}}
