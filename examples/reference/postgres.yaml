# run: conveyorctl run postgres.yaml --pipeline to-postgres && conveyorctl run postgres.yaml --pipeline from-postgres
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: to-postgres}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  sink:
    name: table
    postgres:
      url: postgres://postgres@127.0.0.1:5432/postgres
      password: {secret: {env: PGPASSWORD}}
      table: public.orders
      mode: upsert
      key: [id]
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: from-postgres}
spec:
  mode: job
  source:
    name: orders
    postgres:
      url: postgres://postgres@127.0.0.1:5432/postgres
      password: {secret: {env: PGPASSWORD}}
      tables: [public.orders]
      mode: changes
  steps:
    - lookup:
        postgres:
          url: postgres://postgres@127.0.0.1:5432/postgres
          password: {secret: {env: PGPASSWORD}}
          query: SELECT customer, sum(amount) AS total FROM orders GROUP BY customer
          mode: key
        on: {customer: customer}
        select: [total]
    - select: [_change, id, customer, amount, total]
  sink: {name: out, file: {path: out/postgres.csv}}
