# Combines CSV exports that have comments and a line of totals. Each row says which file it came from.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: statements}
spec:
  mode: job
  source:
    name: exports
    file: {path: examples/statements/data/*.csv, comment: '#', footer: '^Total,', nameColumn: file, modifiedColumn: exported}
  steps:
    - compute: {branch: "split_part(file, '.', 1)"}
  sink: {name: all, file: {path: out/statements.csv}}
