# run: conveyorctl run stdin.yaml < examples/reference/orders.csv
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: stdin}
spec:
  mode: job
  source:
    name: orders
    stdin: {format: csv}
    schema: {id: int64, customer: string, country: string, amount: float64, note: string, at: timestamp}
  sink: {name: out, file: {path: out/stdin.csv}}
