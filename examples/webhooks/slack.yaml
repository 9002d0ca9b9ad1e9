# Messages from Slack's Events API. The source answers Slack's URL verification.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: slack}
spec:
  source:
    name: hook
    http:
      listen: 127.0.0.1:7080
      path: /slack
      signature: {scheme: slack, secrets: [{secret: {env: SLACK_SECRET}}]}
    schema: {event_id: string, event: 'struct<type: string, user: string, text: string>'}
  steps:
    - filter: event.type = 'message'
  sink: {name: out, file: {path: out/webhooks/slack, format: ndjson}}
