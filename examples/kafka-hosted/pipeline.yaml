# Reads Amazon MSK with IAM, and writes to a cluster with OAuth: docs/tasks/hosted-kafka.md
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: kafka-hosted}
spec:
  mode: streaming
  source:
    name: in
    kafka: {brokers: ['msk.example:9098'], tls: {}, sasl: {mechanism: AWS_MSK_IAM, region: eu-west-1}, topics: [events], format: raw}
  sink:
    name: out
    kafka:
      brokers: ['cloud.example:9092']
      tls: {}
      sasl:
        mechanism: OAUTHBEARER
        oauth: {tokenUrl: 'https://login.example/token', clientId: conveyor, clientSecret: {secret: {env: CLIENT_SECRET}}}
        extensions: {logicalCluster: lkc-1, identityPoolId: pool-1}
      topic: imported
      format: raw
