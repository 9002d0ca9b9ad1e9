# W2: W1 and three columns looked up in a table of 100,000 users.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: w2}
spec:
  edition: 2
  mode: job
  checkpoint: {interval: {interval}}
  sources:
    - name: events
      file: {path: '{events}', format: ndjson}
      schema: {id: int64, ts: string, user_id: int64, event: string, amount: float64, country: string, url: string, note: string}
  steps:
    - filter: amount >= 500
    - compute: {amount_eur: amount * 0.92, tag: event || '-' || country}
    - lookup: {table: users, on: [user_id], select: [name, plan, city], onMiss: keep}
  sinks:
    - name: out
      file: {path: '{output}', format: {format}}
  dlq: {enabled: {dlq}, path: '{dead}', maxRatio: 1.0}
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: users}
spec: {file: {path: '{users}'}}
