# Applies Debezium's change events to a table: docs/tasks/hosted-kafka.md
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: debezium-to-postgres}
spec:
  mode: streaming
  source: {name: in, kafka: {brokers: ['127.0.0.1:9092'], topics: [db.public.orders], envelope: debezium}}
  sink: {name: out, postgres: {url: 'postgres://conveyor@127.0.0.1/shop', table: reports.orders, mode: changes, key: [id]}}
