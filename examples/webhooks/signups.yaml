# Forms that a web site posts with a user and a password.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: signups}
spec:
  source:
    name: hook
    http:
      listen: 127.0.0.1:7080
      path: /signups
      basicAuth: {username: site, password: {secret: {env: SIGNUPS_PASSWORD}}}
      forms: true
    schema: {email: string, seats: int64, topics: 'list<string>'}
  steps:
    - filter: email <> ''
  sink: {name: out, file: {path: out/webhooks/signups, format: ndjson}}
