apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: generator}
spec:
  mode: job
  source: {name: made, generator: {rows: 3, seed: 7}}
  sink: {name: out, file: {path: out/generator.ndjson}}
