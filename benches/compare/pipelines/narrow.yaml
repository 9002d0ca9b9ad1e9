# Three of eight columns of 1 % of the events. The rows are scattered, so statistics exclude no page.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: narrow}
spec:
  edition: 2
  mode: job
  checkpoint: {interval: {interval}}
  source: {file: {path: '{events}'}}
  steps:
    - filter: amount >= 990
    - select: [id, amount, country]
  sink: {file: {path: '{output}', format: {format}}}
  dlq: {path: '{dead}'}
