# Loads each CSV file that arrives in a bucket into PostgreSQL, woken by the bucket's notifications: docs/systems/sqs.md
# For local servers, put `env $(tests/services up moto=5000 postgres=5432)` before the command, and create bucket and queue.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: sqs-to-postgres}
spec:
  mode: streaming
  checkpoint: {interval: 2s}
  source:
    name: uploads
    file:
      path: s3://uploads/orders/*.csv
      notifications: {sqs: 'http://127.0.0.1:5000/123456789012/uploads'}
    schema: {id: int64, customer: string, amount: 'decimal(10, 2)'}
  steps:
    - validate: {rules: {positive: amount > 0}}
  sink:
    name: table
    postgres: {url: 'postgres://postgres@127.0.0.1:5432/postgres', password: {secret: {env: PGPASSWORD}}, table: public.orders}
