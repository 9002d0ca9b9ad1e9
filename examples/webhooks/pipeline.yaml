# GitHub's events with their type and whole body. `conveyorctl run examples/webhooks` serves all five pipelines on one port.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: github}
spec:
  source:
    name: hook
    http:
      listen: 127.0.0.1:7080
      path: /github
      signature: {scheme: github, secrets: [{secret: {env: GITHUB_SECRET}}]}
      headerColumns: {X-GitHub-Event: event}
      bodyColumn: payload
    schema: {action: string}
  steps:
    - filter: event <> 'ping'
  sink: {name: out, file: {path: out/webhooks/github, format: ndjson}}
