# Follows an application's log: one row for each entry, with its stack trace and the name of its file.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: stack-traces}
spec:
  mode: streaming
  source:
    name: log
    file:
      path: examples/stack-traces/data/*.log*
      follow: true
      recordStart: '^\d{4}-\d\d-\d\d'
      recordTimeout: 1s
      nameColumn: file
  steps:
    - parse:
        column: line
        format: regex
        pattern: '(?s)^(?<time>\S+) (?<level>\w+) (?<message>.*)'      # with (?s), `.` matches line breaks
        fields: {time: timestamp, level: string, message: string}
  sink: {name: entries, file: {path: out/stack-traces}}
