# Writes the rows and changes of each table of a schema into its own Parquet folder: docs/systems/files-sink.md
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: postgres-to-parquet}
spec:
  mode: streaming
  checkpoint: {interval: 1m}      # each checkpoint writes a file for each changed table
  source: {name: shop, postgres: {url: 'postgres://conveyor@127.0.0.1/shop', tables: [public.*]}}
  sink: {name: lake, file: {path: 'out/{_table}', format: parquet}}
