# Filter, lookup and split; one of the two sinks is slow and causes backpressure. {placeholders} are filled in by run.py.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: memory}
spec:
  edition: 2
  mode: job
  checkpoint: {interval: 1s}
  sources:
    - name: events
      file: {path: '{events}', format: ndjson}
      schema: {id: int64, ts: string, user_id: int64, event: string, amount: float64, country: string, url: string, note: string}
  steps:
    - filter: amount >= {least}
    - lookup: {table: users, on: [user_id], select: [name, plan, city], onMiss: keep}
  sinks:
    - name: large
      when: amount >= 750
      file: {path: '{output}/large', format: ndjson, bytesPerSecond: {rate}}
    - name: small
      when: amount < 750
      file: {path: '{output}/small', format: parquet}
  dlq: {path: '{output}/dead'}
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: users}
spec: {file: {path: '{users}'}}
