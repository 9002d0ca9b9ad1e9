# The newest row of each order, in an Iceberg table that needs no server: conveyorctl run examples/iceberg
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: iceberg}
spec:
  mode: job
  source:
    name: orders
    file: {path: examples/iceberg/*.csv}
    schema: {amount: 'decimal(10, 2)'}
  steps:
    - compute: {status: lower(status)}
  sink:
    name: table
    iceberg: {catalog: {path: out/iceberg}, table: shop.orders, mode: upsert, key: [id], partitionBy: ['bucket(2, id)']}
