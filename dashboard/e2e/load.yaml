# The load of the cluster tests. Markup is in a column's name, in its values and in a rule's name.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: clicks}
spec:
  parallelism: 1
  checkpoint: {interval: 2s}
  placement: {spread: true}
  source:
    name: events
    generator: {rowsPerSecond: 2000}
    eventTime: {column: ts}
  steps:
    - name: label
      sql: >-
        SELECT id, country, 9007199254740993 AS big,
        '<img src=x onerror=alert(1)>' AS "<img src=x>" FROM input
    - name: check
      validate: {rules: [{name: "<img src=x>", rule: id >= 12}]}
  sinks:
    - {name: domestic, when: country = 'US', blackhole: {}}
    - {name: abroad, when: country <> 'US', blackhole: {}}
  dlq: {maxRatio: 1}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: bids, namespace: auctions}
spec:
  parallelism: 1
  source: {name: bids, generator: {kind: nexmark-bid, rowsPerSecond: 2000}}
  sink: {name: out, blackhole: {}}
