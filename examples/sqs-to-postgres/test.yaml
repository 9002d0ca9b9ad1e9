# conveyorctl test examples/sqs-to-postgres
apiVersion: etl.router/v1
kind: Test
metadata: {name: orders-reach-the-table}
spec:
  pipeline: sqs-to-postgres
  given:
    uploads: [{id: 1, customer: ada, amount: 12.5}]
  expect:
    table: [{id: 1, customer: ada}]
