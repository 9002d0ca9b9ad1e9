# Keeps all tables of a schema in step in another database: docs/tasks/copy-a-database.md
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: postgres-copy}
spec:
  mode: streaming
  source: {name: shop, postgres: {url: 'postgres://conveyor@127.0.0.1/shop', tables: [public.*]}}
  sink: {name: copy, postgres: {url: 'postgres://conveyor@127.0.0.1/reports', table: '{_table}', mode: changes}}
