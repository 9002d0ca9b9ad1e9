export const EXAMPLES = {
  "Cluster status": `{
  clusterStatus {
    nodes { id role healthy }
    leader
  }
}`,
  "Pipelines and stages": `{
  pipelines {
    id
    source
    stages { id endpoint }
    sink
  }
}`,
  "Watch rates": `subscription {
  watchOverview {
    items { name phase rowsInPerSecond deadLetters }
  }
}`,
  "Create a pipeline": `# The source, the steps and the sink are names of stored objects.
mutation {
  createPipeline(input: {
    name: "my-pipeline"
    source: "kafka-events"
    steps: ["filter", "enrich"]
    sink: "s3-archive"
  }) {
    success
    pipelineId
  }
}`,
};
