# In this folder: npm ci && npm run build && conveyorctl run pipeline.yaml
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: domains}
spec:
  mode: job
  source: {name: users, file: {path: users.ndjson}}
  steps:
    - command: {run: [node, dist/server.js]}
      schema: {id: int64, active: bool, email: string, domain: string}
  sink: {name: out, console: {}}
