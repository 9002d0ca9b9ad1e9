//! The routes of named schemas.

use serde_json::json;

use super::*;

#[tokio::test]
async fn versions_are_read_and_refusals_have_their_statuses() {
    let rest = Rest::with_sink().await;
    for (path, expected) in [
        ("1/versions/0", 200),
        ("1/versions/2", 404),
        ("1/versions/x", 400),
        ("2/versions", 404),
        ("A/versions", 400),
    ] {
        let (status, answer) = rest.ask("GET", &format!("/v1/schemas/{path}"), &[VIEWER], "").await;
        assert_eq!(status.as_u16(), expected, "{path}: {answer}");
        assert_eq!(answer["code"] == "unknown-schema", expected == 404, "{path}: {answer}");
    }
    for (name, type_name, expected, key, value) in [
        ("1", "int8", 200, "created", json!(false)),
        ("1", "int16", 409, "code", json!("schema-incompatible")),
        ("1", "integer", 422, "code", json!("schema-invalid")),
        ("2", "int8", 412, "code", json!("unknown-schema")),
    ] {
        let body = json!({"name": name, "columns": [{"name": "a", "type": type_name}]}).to_string();
        let (status, answer) =
            rest.ask("POST", "/v1/schemas", &[JSON, OPERATOR, ("if-match", "*")], &body).await;
        assert_eq!((status.as_u16(), &answer[key]), (expected, &value), "{answer}");
    }
}
