# conveyorctl test examples/kafka-to-clickhouse
apiVersion: etl.router/v1
kind: Test
metadata: {name: health-checks-are-left-out}
spec:
  pipeline: kafka-to-clickhouse
  given:
    views:
      - {at: '2026-01-01T00:00:00Z', user_id: 1, path: /cart}
      - {at: '2026-01-01T00:00:01Z', user_id: 2, path: /health}
  expect:
    table: [{user_id: 1, path: /cart}]
