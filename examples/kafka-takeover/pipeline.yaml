# Continues where a consumer group stopped, and writes with an existing schema: docs/tasks/hosted-kafka.md
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: kafka-takeover}
spec:
  mode: streaming
  source:
    name: in
    kafka: {brokers: ['127.0.0.1:9092'], topics: [bills], startGroup: billing}
    schema: {id: int64, status: string, amount: 'decimal(9, 2)', at: timestamp}
  sink:
    name: out
    kafka: {brokers: ['127.0.0.1:9092'], topic: invoices, format: avro, registry: {url: 'http://127.0.0.1:8081', version: latest}}
