# New and changed accounts from an OData service that takes OAuth 2.0 tokens.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: odata}
spec:
  source:
    name: api
    http:
      url: https://api.example/odata/Accounts?$orderby=modified
      oauth:
        tokenUrl: https://api.example/token
        clientId: conveyor
        clientSecret: {secret: {env: CLIENT_SECRET}}
        scopes: [accounts.read, contacts.read]
      records: value
      paging: {by: link, next: '@odata.nextLink'}
      incremental: {column: modified, param: $filter, template: 'modified ge {cursor}', start: '2026-01-01T00:00:00Z'}
      pollInterval: 1m
    schema: {id: int64, active: bool, modified: timestamp}
  steps:
    - filter: active
  sink: {name: out, file: {path: out/apis/odata, format: ndjson}}
