# Stripe's events about invoices; `data` stays JSON text.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: stripe}
spec:
  source:
    name: hook
    http:
      listen: 127.0.0.1:7080
      path: /stripe
      signature: {scheme: stripe, secrets: [{secret: {env: STRIPE_SECRET}}]}
    schema: {id: string, type: string, data: string}
  steps:
    - filter: type LIKE 'invoice.%'
  sink: {name: out, file: {path: out/webhooks/stripe, format: ndjson}}
