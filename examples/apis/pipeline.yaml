# Stripe's charges, each once, also those that appear up to ten minutes late.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: charges}
spec:
  source:
    name: api
    http:
      url: https://api.stripe.com/v1/charges?limit=100
      token: {secret: {env: STRIPE_KEY}}
      records: data
      paging: {by: token, nextField: id, param: starting_after, more: has_more}
      incremental: {column: created, param: 'created[gte]', id: id, lookBack: 10m, unit: seconds}
      requestRate: 20/s
      pollInterval: 1m
    schema: {id: string, created: int64, amount: int64}
  steps:
    - filter: amount > 0
  sink: {name: out, file: {path: out/apis/charges, format: ndjson}}
