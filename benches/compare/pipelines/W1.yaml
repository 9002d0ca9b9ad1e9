# W1: half of the rows, two computed columns. {events}, {output}, {interval} and so on are filled in by run.py.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: w1}
spec:
  edition: 2
  mode: job
  checkpoint: {interval: {interval}}
  sources:
    - name: events
      file: {path: '{events}'}
      schema: {id: int64, ts: string, user_id: int64, event: string, amount: float64, country: string, url: string, note: string}
  steps:
    - filter: amount >= 500
    - compute: {amount_eur: amount * 0.92, tag: event || '-' || country}
  sinks:
    - name: out
      file: {path: '{output}', format: {format}}
  dlq: {enabled: {dlq}, path: '{dead}', maxRatio: 1.0}
