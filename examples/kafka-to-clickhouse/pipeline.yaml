# Loads page views from Kafka into ClickHouse, exactly once: docs/systems/clickhouse.md
# For local servers, put `env $(tests/services up kafka=9092 clickhouse=8123)` before the command, and create the topic.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: kafka-to-clickhouse}
spec:
  mode: streaming
  checkpoint: {interval: 2s}
  source:
    name: views
    kafka: {brokers: ['127.0.0.1:9092'], topics: [page-views]}
    schema: {at: timestamp, user_id: int64, path: string}
  steps:
    - filter: path <> '/health'
  sink:
    name: table
    clickhouse:
      url: http://127.0.0.1:8123
      user: conveyor
      password: {secret: {env: CLICKHOUSE_PASSWORD}}
      table: analytics.page_views
      key: [path, at]
