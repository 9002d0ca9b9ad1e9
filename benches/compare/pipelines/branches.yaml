# One source and many branches, each with a condition and its own computed column. run.py repeats the marked lines.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: branches}
spec:
  edition: 2
  mode: job
  checkpoint: {interval: {interval}}
  sources:
    - name: events
      file: {path: '{events}', format: ndjson}
      schema: {id: int64, ts: string, user_id: int64, event: string, amount: float64, country: string, url: string, note: string}
  steps:
    - {name: 'keep-{branch}', from: events, filter: 'user_id % 1000 = {branch}'}  # each
    - {name: 'add-{branch}', from: 'keep-{branch}', compute: {double: 'amount * 2'}}  # each
  sinks:
    - {name: 'out-{branch}', from: 'add-{branch}', blackhole: {}}  # each
