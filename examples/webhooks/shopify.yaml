# Shopify's orders, with the topic and the shop.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: shopify}
spec:
  source:
    name: hook
    http:
      listen: 127.0.0.1:7080
      path: /shopify
      signature: {scheme: shopify, secrets: [{secret: {env: SHOPIFY_SECRET}}]}
      headerColumns: {X-Shopify-Topic: topic, X-Shopify-Shop-Domain: shop}
    schema: {id: int64, total_price: 'decimal(12,2)'}
  steps:
    - filter: topic LIKE 'orders/%'
  sink: {name: out, file: {path: out/webhooks/shopify, format: ndjson}}
