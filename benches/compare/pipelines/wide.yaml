# Half of the rows of a CSV file with 100 integer columns, whose types are inferred, and two computed columns.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: wide}
spec:
  edition: 2
  mode: job
  checkpoint: {interval: {interval}}
  source: {file: {path: '{events}'}}
  steps:
    - filter: c2 >= 500
    - compute: {total: c0 + c1, twice: c3 * 2}
  sink: {file: {path: '{output}', format: {format}}}
  dlq: {path: '{dead}'}
