# Compressed access logs, shipped at least once: parsed, masked, deduplicated and written as Parquet.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: access-logs, labels: {example: logs-ndjson}}
spec:
  mode: job
  sources:
    - name: access
      file: {path: examples/logs-ndjson/data/*.ndjson.gz, format: ndjson}
      schema: {id: string, ts: timestamp, host: string, line: string}
      eventTime: {column: ts, allowedLateness: 1m}
  steps:
    - parse:
        column: line
        format: regex
        pattern: '^(?P<ip>\S+) (?P<user>\S+) "(?P<method>[A-Z]+) (?P<path>\S+)" (?P<status>\d{3}) (?P<bytes>\d+)$'
        fields: {ip: string, user: string, method: string, path: string, status: int32, bytes: int64}
    - dedupe: {key: [id], within: 10m}
    - anonymous        # a named Transform, below
  sinks:
    - name: pages
      file: {path: out/logs-ndjson/pages, format: parquet}
    - name: errors
      when: status >= 500
      file: {path: out/logs-ndjson/errors.csv}
  dlq: {path: out/logs-ndjson/dlq}
---
apiVersion: etl.router/v1
kind: Transform
metadata: {name: anonymous}
spec:
  steps:
    - mask: {ip: {method: partial, keep: 3}, user: hash}
    - compute: {section: "split_part(path, '/', 2)"}
