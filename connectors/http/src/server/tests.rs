//! Signatures against values from outside this project, and settings that are refused.

use conveyor_model::settings::Setting as _;
use hyper::HeaderMap;
use serde_json::{Value, json};

use super::{Config, Signature};

const NOW: i64 = 1_531_420_618;

/// Checks that the request passes, and no longer does after any change.
fn passes(mut settings: Value, key: &str, body: &str, headers: &[(&str, &str)]) {
    settings["secrets"] = json!([{"secret": {"env": "UNUSED"}}]);
    let signature = Signature::parse(&settings).unwrap();
    signature.check().unwrap();
    let check = |key: &str, body: &str, now, edit: fn(&str) -> String| {
        let headers: HeaderMap = headers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), edit(value).parse().unwrap()))
            .collect();
        signature.admit(&headers, now).map_err(|e| e.code())?;
        signature.verify(&["older".into(), key.into()], &headers, body.as_bytes()).map_err(|e| e.code())
    };
    assert_eq!(check(key, body, NOW + 300, str::to_owned), Ok(()), "{settings}");
    assert_eq!(check("other", body, NOW, str::to_owned), Err("http-signature"));
    assert_eq!(check(key, &format!("{body} "), NOW, str::to_owned), Err("http-signature"));
    assert!(check(key, body, NOW, |value| value[..value.len() - 4].into()).is_err());
    assert!(check(key, body, NOW, |_| String::new()).is_err());
    if headers.iter().any(|(_, value)| value.contains("1531420618")) {
        for now in [NOW - 301, NOW + 301] {
            assert_eq!(check(key, body, now, str::to_owned), Err("http-signature-time"));
        }
        assert_eq!(check(key, body, NOW, |value| value.replace("420618", "420619")), Err("http-signature"));
    }
}

#[test]
fn the_published_examples_of_github_and_slack_pass() {
    let signature = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
    let headers = [("x-hub-signature-256", signature)];
    passes(json!({"scheme": "github"}), "It's a Secret to Everybody", "Hello, World!", &headers);
    let body = "token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id=G8PSS9T3V&\
        channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-collect&text=&response_url=\
        https%3A%2F%2Fhooks.slack.com%2Fcommands%2FT1DC2JH3J%2F397700885554%2F96rGlfmibIGlgcZRskXaIFfN&\
        trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c";
    let headers = [
        ("x-slack-signature", "v0=a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503"),
        ("x-slack-request-timestamp", "1531420618"),
    ];
    let generic = json!({"scheme": "hmac", "header": "X-Slack-Signature", "prefix": "v0=",
        "timestampHeader": "X-Slack-Request-Timestamp", "signed": "v0:{timestamp}:{body}"});
    for settings in [json!({"scheme": "slack"}), generic] {
        passes(settings, "8f742231b10e8888abcd99yyyzzz85a5", body, &headers);
    }
}

/// From `generateTestHeaderString` of `stripe` 23.4.0, `createSHA256HMAC` of `@shopify/shopify-api` 13.1.0, and `openssl dgst`.
#[test]
fn the_signatures_of_other_libraries_pass() {
    let one = "t=1531420618,v1=bad17636ada05b6b137990d4c69c1f9f02c216a0f35e966b9b59fe1b23fe0f13";
    for header in [one, &one.replace(',', ",v0=00,v1=00,")] {
        passes(
            json!({"scheme": "stripe"}),
            "whsec_example",
            r#"{"id":"evt_1"}"#,
            &[("stripe-signature", header)],
        );
    }
    let headers = [("x-shopify-hmac-sha256", "pgZmhW5rxdIe02SkIiYVN41uTa7JpdyNcHAraCjMckk=")];
    passes(json!({"scheme": "shopify"}), "example", r#"{"id":1}"#, &headers);
    for (algorithm, signature) in [
        ("sha1", "7/zfauXrL6LSdBbV8YTfnCWafHk="),
        (
            "sha512",
            "Fkt6e/z4GeLjlfvnO1bgo4e9ZCIugx/WECcM1+olBVSXWL91wFqZSm0DT2X48Ob9yuqxo01Ka0tjbgcKOLznNw==",
        ),
    ] {
        let settings = json!({"scheme": "hmac", "header": "s", "algorithm": algorithm, "encoding": "base64"});
        passes(settings, "Jefe", "what do ya want for nothing?", &[("s", signature)]);
    }
}

/// From Python's `hmac`.
#[test]
fn standard_webhooks_sign_the_id_with_a_decoded_key() {
    for (scheme, start) in [("standard", "webhook"), ("svix", "svix")] {
        let [id, time, signature] = ["id", "timestamp", "signature"].map(|name| format!("{start}-{name}"));
        let headers = [
            (&*id, "msg_7"),
            (&*time, "1531420618"),
            (&*signature, "v1,AAAA v1,37/cQvZPAatcZHA8XaPr11csepDLvUNp4VJ3IuZGzXk="),
        ];
        passes(json!({"scheme": scheme}), "whsec_gIGCg4SFhoeIiYqLjI2Oj5CRkpOUlZaX", "{}", &headers);
    }
}

#[test]
fn github_may_send_its_largest_delivery() {
    let settings = json!({"listen": "127.0.0.1:7080", "signature": {"scheme": "github", "secrets": []}});
    let mut config = Config::parse(&settings).unwrap();
    config.adapt_defaults(&settings);
    assert!(config.bodies.max_body_bytes >= 25_000_000);
}

#[test]
fn settings_that_would_store_a_credential_or_check_nothing_are_refused() {
    let secret = json!({"secret": {"env": "UNUSED"}});
    let hmac = |name: &str, value: Value| {
        json!({"signature": {"scheme": "hmac", "secrets": [secret], "header": "X-Sig", name: value},
            "headerColumns": {"X-Mac": "mac"}})
    };
    for (mut settings, why) in [
        (json!({"headerColumns": {"authorization": "a"}}), "credential"),
        (json!({"headerColumns": {"X-Api-Key": "a"}}), "credential"),
        (json!({"headerColumns": {"x-pin": "a"}, "tokenHeader": "X-Pin", "token": secret}), "credential"),
        (hmac("header", json!("x-mac")), "credential"),
        (json!({"headerColumns": {"A": "a"}, "bodyColumn": "a"}), "twice"),
        (json!({"tokenHeader": "X-Pin"}), "needs `token`"),
        (hmac("secrets", json!([])), "empty"),
        (hmac("scheme", json!("github")), "takes only"),
        (hmac("signed", json!("text")), "`{body}` once"),
        (hmac("signed", json!("{id}.{body}")), "not filled in"),
        (hmac("timestampHeader", json!("T")), "each other"),
        (hmac("tolerance", json!(1000)), "no meaning"),
    ] {
        settings["listen"] = "127.0.0.1:7080".into();
        let error = Config::parse(&settings).unwrap().check().unwrap_err();
        assert!(error.message().contains(why), "{error}");
    }
}
