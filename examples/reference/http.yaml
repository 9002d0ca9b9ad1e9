# run: conveyorctl run http.yaml & curl -s --retry 8 --retry-connrefused -H 'Content-Type: text/csv' --data-binary @examples/reference/orders.csv 127.0.0.1:7080; kill $!; wait $!
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: http}
spec:
  checkpoint: {interval: 500ms}
  source:
    name: orders
    http: {listen: '127.0.0.1:7080'}
    schema: {id: int64, customer: string, country: string, amount: float64, note: string, at: timestamp}
  sink: {name: out, stdout: {format: ndjson}}
