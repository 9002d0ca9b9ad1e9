# Writes each table's changes to its own topic, as Debezium's events: docs/tasks/hosted-kafka.md
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: postgres-to-kafka}
spec:
  mode: streaming
  source: {name: in, postgres: {url: 'postgres://conveyor@127.0.0.1/shop', tables: [public.*]}}
  sink: {name: out, kafka: {brokers: ['127.0.0.1:9092'], topic: 'db.{_table}', envelope: debezium}}
