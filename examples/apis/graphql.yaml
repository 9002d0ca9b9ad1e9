# New and changed issues from a GraphQL API. The page token and the cursor are variables of the query.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: graphql}
spec:
  source:
    name: api
    http:
      url: https://api.example/graphql
      body: >-
        {"query": "query($after: String, $since: DateTime) { issues(first: 100, after: $after, since: $since)
        { nodes { id title updatedAt } pageInfo { endCursor hasNextPage } } }"}
      records: /data/issues/nodes
      paging:
        by: token
        next: /data/issues/pageInfo/endCursor
        more: /data/issues/pageInfo/hasNextPage
        param: /variables/after
      incremental: {column: updatedAt, param: /variables/since}
      pollInterval: 1m
    schema: {id: int64, title: string, updatedAt: timestamp}
  steps:
    - filter: title <> ''
  sink: {name: out, file: {path: out/apis/graphql, format: ndjson}}
