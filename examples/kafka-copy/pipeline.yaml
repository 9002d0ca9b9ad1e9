# Copies whole records of all topics that match a pattern: docs/tasks/hosted-kafka.md
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: kafka-copy}
spec:
  mode: streaming
  source: {name: in, kafka: {brokers: ['127.0.0.1:9092'], topics: [shop.*], format: record}}
  sink: {name: out, kafka: {brokers: ['127.0.0.1:9092'], topic: 'copy.{_topic}', format: record}}
