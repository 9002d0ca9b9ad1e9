//! What only GraphQL has. `tests/rest/parity.py` compares all its other fields with REST.

use futures::StreamExt as _;
use serde_json::json;

use super::*;
use crate::testing::{Fake, until};

const CREATE: &str = r#"mutation { createPipeline(input: {name: "my-pipeline", source: "kafka-events",
    steps: ["filter", "enrich"], sink: "s3-archive"}) { success pipelineId } }"#;
const LIST: &str = "{ pipelines { id source stages { id endpoint } sink } }";

impl Rest {
    async fn graphql(&self, who: (&str, &str), query: &str) -> Value {
        self.ask("POST", "/graphql", &[JSON, who], &json!({"query": query}).to_string()).await.1
    }

    /// The extensions of an operator's first error.
    async fn refusal(&self, query: &str) -> Value {
        self.graphql(OPERATOR, query).await["errors"][0]["extensions"].clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_is_created_from_stored_objects_and_listed() {
    let rest = Rest::of(World::start_steady(1).await);
    let _sidecar = Fake::start("a", rest.world.endpoints());
    until("the newest level", || {
        (rest.world.any().log().level() >= conveyor_model::level::NEWEST).then_some(())
    })
    .await;
    for (kind, name, spec) in [
        ("Source", "kafka-events", "in: {path: a}"),
        ("Transform", "filter", "steps: [{filter: id % 2 = 0}]"),
        ("Transform", "enrich", "steps: [{filter: id % 3 = 0}]"),
        ("Sink", "s3-archive", "out: {path: b}"),
    ] {
        let text = format!(
            "{{apiVersion: etl.router/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
        );
        let apply = format!("mutation {{ applyObjects(input: {{manifest: {text:?}}}) {{ __typename }} }}");
        assert_eq!(rest.graphql(OPERATOR, &apply).await["errors"], Value::Null);
    }
    assert_eq!(rest.graphql(("authorization", "Bearer wrong"), CREATE).await["status"], 401);
    assert_eq!(rest.graphql(VIEWER, CREATE).await["errors"][0]["extensions"]["status"], 403);
    let created = json!({"createPipeline": {"success": true, "pipelineId": "default/my-pipeline"}});
    assert_eq!(rest.graphql(OPERATOR, CREATE).await, json!({"data": created}));
    assert_eq!(rest.refusal(CREATE).await["status"], 412);
    assert_eq!(rest.refusal(&CREATE.replace("my-pipeline", "a/pause?")).await["code"], "name-invalid");
    let other = CREATE.replace("my-pipeline", "other");
    let as_text = rest.refusal(&other.replace("s3-archive", "{out: {path: c}}")).await;
    assert!(
        as_text["code"] == "manifest-invalid" && as_text["findings"][0]["message"].is_string(),
        "{as_text}"
    );
    rest.graphql(OPERATOR, &other.replace(r#"["filter", "enrich"]"#, r#""absent""#)).await;

    let graph = rest.ask("GET", "/v1/pipelines/default/my-pipeline/graph", &[VIEWER], "").await.1;
    let stages =
        graph["stages"].as_array().unwrap().iter().map(|it| json!({"id": it["id"], "endpoint": null}));
    let listed = json!([
        {"id": "default/my-pipeline", "source": "kafka-events", "stages": stages.collect::<Value>(), "sink": "s3-archive"},
        {"id": "default/other", "source": null, "stages": [], "sink": null},
    ]);
    assert_eq!(rest.graphql(VIEWER, LIST).await, json!({"data": {"pipelines": listed}}));
    let cluster = rest.graphql(VIEWER, "{ clusterStatus { nodes { id role healthy } leader } }").await;
    let expected = json!({"nodes": [{"id": 1, "role": "leader", "healthy": true}], "leader": 1});
    assert_eq!(cluster["data"]["clusterStatus"], expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_created_pipeline_has_an_edition_only_if_the_mutation_names_one() {
    let rest = Rest::of(World::start_steady(1).await);
    let _sidecar = Fake::start("a", rest.world.endpoints());
    until("the newest level", || {
        (rest.world.any().log().level() == conveyor_model::level::NEWEST).then_some(())
    })
    .await;
    for (name, input, expected) in [("first", "", Value::Null), ("second", "edition: 2", json!(2))] {
        let objects = [("Source", "in"), ("Sink", "out")].map(|(kind, connector)| {
            format!("{{apiVersion: etl.router/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{connector}: {{path: {name}-{connector}}}}}}}")
        });
        let text = objects.join("\n---\n");
        let apply = format!("mutation {{ applyObjects(input: {{manifest: {text:?}}}) {{ __typename }} }}");
        assert_eq!(rest.graphql(OPERATOR, &apply).await["errors"], Value::Null);
        let names = format!("name: {name:?}, source: {name:?}, sink: {name:?}");
        let create = format!("mutation {{ createPipeline(input: {{{names} {input}}}) {{ success }} }}");
        assert_eq!(rest.graphql(OPERATOR, &create).await["errors"], Value::Null);
        let stored =
            rest.ask("GET", &format!("/v1/pipelines/default/{name}/manifest"), &[OPERATOR], "").await.1;
        let manifest: Value = serde_json::from_str(stored["manifest"].as_str().unwrap()).unwrap();
        assert_eq!(manifest["spec"]["edition"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn over_a_thousand_pipelines_are_listed_within_the_budget() {
    let rest = Rest::of(World::start_steady(1).await);
    let plans: Vec<_> = (0..1001).map(|n| plan(&format!("p{n}"), Mode::Job)).collect();
    futures::stream::iter(&plans).map(|plan| rest.world.put(plan, 0)).buffer_unordered(32).count().await;
    let answer = rest.graphql(VIEWER, LIST).await;
    assert_eq!(answer["errors"][0], Value::Null);
    let listed = answer["data"]["pipelines"].as_array().unwrap();
    assert_eq!(listed.iter().filter(|it| it["source"] == "s" && it["sink"] == "t").count(), 1001);
    let large = format!("{{ pipelines {{ stages {{ {}: id }} }} }}", "a".repeat(60_000));
    assert_eq!(rest.refusal(&large).await["code"], "graphql-too-complex");
}

#[tokio::test]
async fn limits_count_aliases_and_fragments_and_allow_introspection() {
    let rest = Rest::new().await;
    let aliases = |count, field| (0..count).map(|n| format!("a{n}: {field} ")).collect::<String>();
    let doubling: String =
        (0..20).map(|n| format!("fragment F{n} on Query {{ ...F{0} ...F{0} }}", n + 1)).collect();
    let brackets = "[".repeat(30_000);
    for (query, code) in [
        (format!("{{ pipeline(name: {brackets}"), "graphql-too-deep"),
        (format!(r#"{{ pipeline(name: [""" " {brackets}"#), "graphql-too-deep"),
        ("{ ...F } fragment F on Query { ...F }".to_owned(), "graphql-too-deep"),
        (format!("{{ ...F0 }} {doubling}"), "graphql-too-complex"),
        (format!("{{ __typename }} {doubling}"), "graphql-too-complex"),
        (format!("{{ ... {{ {} }} }}", aliases(33, "session { name }")), "graphql-too-complex"),
        (format!("{{ session {{ {} }} }}", aliases(1000, "name")), "graphql-too-complex"),
        (format!("{{ pipeline(name: [{}]) }}", "$a ".repeat(20_000)), "graphql-too-complex"),
        (
            format!("# {brackets}\n{{ pipeline(name: \"\\\"{}\") {{ name }} }}", &brackets[..99]),
            "name-invalid",
        ),
        ("subscription { watchOverview { atUs } }".to_owned(), "graphql-subscription"),
    ] {
        assert_eq!(rest.refusal(&query).await["code"], code, "{query:.80}");
    }
    let reference = (0..9).fold("kind name".to_owned(), |inner, _| format!("kind name ofType {{ {inner} }}"));
    let standard = "{ __schema { queryType { name } mutationType { name } subscriptionType { name } types { ...Full }
          directives { name description locations args { ...Input } } } }
        fragment Full on __Type { kind name description inputFields { ...Input } interfaces { ...Ref } possibleTypes { ...Ref }
          fields(includeDeprecated: true) { name description args { ...Input } type { ...Ref } isDeprecated deprecationReason }
          enumValues(includeDeprecated: true) { name description isDeprecated deprecationReason } }
        fragment Input on __InputValue { name description type { ...Ref } defaultValue }";
    let answer = rest.graphql(VIEWER, &format!("{standard} fragment Ref on __Type {{ {reference} }}")).await;
    assert_eq!(answer["errors"], Value::Null);
    assert_eq!(answer["data"]["__schema"]["subscriptionType"]["name"], "Subscription");
}

#[tokio::test]
async fn a_subscription_follows_the_status_until_its_token_is_revoked() {
    let rest = Rest::new().await;
    let body =
        json!({"query": r#"subscription { pipelineStatus(namespace: "a", name: "one") { version } }"#});
    let request = Request::post("/graphql").header(JSON.0, JSON.1).header(VIEWER.0, VIEWER.1);
    let request = request.header("accept", "text/event-stream").body(body.to_string().into()).unwrap();
    let mut events = rest.send(request).await.into_body().into_data_stream();
    let mut next =
        async || events.next().await.map(|event| String::from_utf8(event.unwrap().to_vec()).unwrap());
    let status =
        |n: u64| format!("event: next\ndata: {}\n\n", json!({"data": {"pipelineStatus": {"version": n}}}));
    assert_eq!(next().await, Some(status(1)));
    put(rest.control(), "a/one", Mode::Job, 1).await;
    assert_eq!(next().await, Some(status(2)));
    rest.set_tokens("");
    assert!(next().await.unwrap().contains("unauthenticated"));
    assert!(next().await.unwrap().starts_with("event: complete\n"));
    assert_eq!(next().await, None);
}

#[tokio::test]
async fn fields_keep_their_order_and_queries_work_with_get() {
    let rest = Rest::new().await;
    let query = r#"{ a: pipelines { name } ...F c: __typename } fragment F on Query { b: pipeline(name: "?") { name } }"#;
    let answer = rest.graphql(VIEWER, query).await;
    assert_eq!(Vec::from_iter(answer["data"].as_object().unwrap().keys()), ["a", "b", "c"]);
    let path = "/graphql?query=%7B__typename%7D";
    assert_eq!(rest.ask("GET", path, &[VIEWER], "").await.1, json!({"data": {"__typename": "Query"}}));
    assert_eq!(rest.ask("GET", path, &[], "").await.0, 401);
    assert_eq!(rest.ask("GET", &path.replace('=', "=mutation"), &[OPERATOR], "").await.0, 405);
}
