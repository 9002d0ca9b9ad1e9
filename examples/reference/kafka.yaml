# run: conveyorctl run kafka.yaml --pipeline to-kafka && conveyorctl run kafka.yaml --pipeline from-kafka
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: to-kafka}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  sink:
    name: paid
    when: amount > 0
    kafka: {brokers: ['127.0.0.1:9092'], topic: paid, key: customer, partitions: 3}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: from-kafka}
spec:
  mode: job
  source:
    name: paid
    kafka: {brokers: ['127.0.0.1:9092'], topics: [paid], keyColumn: key, partitionColumn: partition}
    schema: {id: int64, amount: float64}
  sink: {name: out, file: {path: out/kafka.csv}}
