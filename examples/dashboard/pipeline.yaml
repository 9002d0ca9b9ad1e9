# A stream of shop events with two planted faults. Find them with:
#   conveyorctl run examples/dashboard --dashboard
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: shop}
spec:
  parallelism: 1
  checkpoint: {interval: 2s}
  source:
    name: events
    generator: {rowsPerSecond: 10000}
    eventTime: {column: ts}
  steps:
    - name: throttle
      rate_limit: {rowsPerSecond: 6000}
    - name: big-orders
      sql: >-
        SELECT id, ts, country, amount FROM input
        WHERE event = 'purchase' AND amount >= 900
    - name: check
      validate:
        rules:
          plausible-amount: amount <= 995
  sink:
    name: archive
    file: {path: out/dashboard/orders, format: ndjson}
