# Groups a file by one key. The values in braces are filled in by groups.py.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: groups}
spec:
  edition: 2
  mode: job
  checkpoint: {interval: {interval}}
  sources:
    - name: orders
      file: {path: '{orders}', format: {format}}
      schema: {id: int64, number: int64, name: string, quantity: int64, amount: float64}
  steps:
    - aggregate:
        key: [{key}]
        compute: {orders: count(*), quantity: sum(quantity), amount: sum(amount), newest: max(id)}
  sinks:
    - name: out
      file: {path: '{output}', format: parquet}
  dlq: {path: '{dead}'}
