# One day of orders: conveyorctl run examples/nightly --set day=2026-03-01
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: nightly}
spec:
  mode: job
  laterRuns: incremental
  params: {day: {type: date}, stage: {default: dev}}
  source: {name: in, file: {path: 'examples/nightly/in/${params.day}/*.csv'}}
  steps: [{filter: 'stage = ${params.stage}'}]
  sink: {name: out, file: {path: 'out/days/${params.stage}/${params.day}.csv'}}
