//! Rejects code that searches, cuts or compares Conveyor's own messages, or a pipeline's `reason`, outside the codec.
//!
//! The check is lexical: it knows a message by the name of its variable, field or accessor.

use std::collections::BTreeSet;

use conveyor_model::codes::DLQ_RATIO;
use conveyor_model::facts::message::{ErrorText, Remark};
use conveyor_tests::source_text::{code_only, strings_only, without_tests};
use conveyor_tests::workspace::{files, root, short};

const CODEC: &str = "model/src/facts/codec";

/// The names of messages, and of errors, which `to_string` makes into messages.
const NAMES: &str =
    "advice cause cause_text error help help_text message messages notice reason said warning why";
/// Methods that pass a text on.
const ADAPTERS: &str = "as_deref as_ref as_str clone to_lowercase to_string trim unwrap_or_default";
/// Methods that search or cut a text.
const SEARCHES: &str = "contains ends_with find lines matches replace replacen rfind rsplit rsplit_once split \
                        split_once splitn starts_with strip_prefix strip_suffix trim_end_matches trim_start_matches";

/// The texts that are not Conveyor's messages: the file, the text's name there, and whose it is.
const FOREIGN: &[(&str, &str, &str)] = &[
    ("cli/src/machine.rs", "said", "the kernel"),
    ("cli/src/settings/table.rs", "help", "the documentation of a flag"),
    ("connectors/clickhouse/src/client.rs", "why", "ClickHouse"),
    ("connectors/file/src/base/framing.rs", "why", "the regex library"),
    ("connectors/http/src/client.rs", "why", "the TLS library"),
    ("connectors/iceberg/src/rest.rs", "why", "the catalog"),
    ("connectors/kafka/src/wire/errors.rs", "cause", "the Kafka client"),
    ("connectors/kafka/src/wire/login.rs", "cause", "the broker"),
    ("connectors/kafka/src/wire/login.rs", "cause_text", "the broker"),
    ("connectors/nats/src/server.rs", "error", "the NATS client"),
    ("connectors/nats/src/server.rs", "why", "NATS"),
    ("connectors/postgres/src/changes/history.rs", "reason", "a connection pooler"),
    ("connectors/postgres/src/fault.rs", "reason", "PostgreSQL"),
    ("connectors/postgres/src/server/login.rs", "reason", "a connection pooler"),
    ("connectors/rabbitmq/src/server.rs", "why", "RabbitMQ"),
    ("connectors/service/src/pool/lease.rs", "said", "the gRPC library"),
    ("connectors/sqs/src/source.rs", "cause_text", "SQS"),
    ("connectors/sqs/src/source.rs", "why", "SQS"),
    ("deploy/kubernetes/operator/src/cluster/blockers.rs", "reason", "Kubernetes"),
    ("deploy/kubernetes/operator/src/pipeline/status.rs", "reason", "the code of a Kubernetes condition"),
    ("connectors/codecs/src/protobuf_write.rs", "message", "a Protobuf definition"),
    ("connectors/codecs/src/registry.rs", "cause", "the HTTP client"),
    ("model/src/cause.rs", "message", "an object store"),
    ("planner/expr/src/pattern.rs", "why", "the regex library"),
    ("planner/sql/src/error.rs", "message", "the SQL parser"),
    ("planner/src/steps/parse.rs", "error", "the regex library"),
    ("store/objects/src/sqs.rs", "why", "SQS"),
    ("store/objects/src/upload.rs", "error", "S3"),
];

fn is_among(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn is_word_part(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The code without comments and literals, except for the quotes of strings.
fn code_with_quotes(source: &str) -> String {
    let mut code = code_only(source).into_bytes();
    for (offset, _) in strings_only(source).match_indices('"') {
        code[offset] = b'"';
    }
    String::from_utf8(code).expect("only spaces were replaced")
}

/// The words and the punctuation marks of `code`, each with its line number.
fn tokens(code: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    for (index, line) in code.lines().enumerate() {
        let mut rest = line.trim();
        while let Some(first) = rest.chars().next() {
            let word_length = rest.find(|character| !is_word_part(character)).unwrap_or(rest.len());
            let (token, after) = rest.split_at(word_length.max(first.len_utf8()));
            found.push((index + 1, token));
            rest = after.trim_start();
        }
    }
    found
}

/// Whether these tokens begin with a string literal or an unqualified constant.
fn is_fixed_text(tokens: &[&str]) -> bool {
    match tokens {
        ["Some" | "(" | "&" | "*", rest @ ..] => is_fixed_text(rest),
        [first, ..] => *first == "\"" || first.chars().all(|c| c.is_ascii_uppercase() || c == '_'),
        [] => false,
    }
}

/// Whether the tokens that follow the name of a text read its wording.
fn reads_wording(tokens: &[&str]) -> bool {
    match tokens {
        ["(", ")", rest @ ..] | ["?", rest @ ..] => reads_wording(rest),
        [".", method, rest @ ..] if is_among(ADAPTERS, method) => reads_wording(rest),
        [".", _, "(", "|", parameter, "|", used, rest @ ..] if parameter == used => reads_wording(rest),
        // Replacing one character only lays a text out.
        [".", "replace", "(", ",", ..] => false,
        [".", method, "(", ..] => is_among(SEARCHES, method),
        ["=" | "!", "=", rest @ ..] => is_fixed_text(rest),
        ["{", "\"", "\"", "=", ">", ..] => true,
        _ => false,
    }
}

/// The lines of a Rust file that read a message, each with the name of that message.
fn reads(source: &str) -> Vec<(usize, String)> {
    // Testing for an empty text reads no wording.
    let code = without_tests(&code_with_quotes(source)).replace("\"\"", "empty");
    let (lines, tokens): (Vec<usize>, Vec<&str>) = tokens(&code).into_iter().unzip();
    let mut found = Vec::new();
    let names: BTreeSet<&str> = NAMES.split(' ').collect();
    for (index, name) in tokens.iter().enumerate() {
        if !names.contains(name) {
            continue;
        }
        let after = &tokens[index + 1..];
        let is_looked_up = matches!(tokens[..index], [.., "contains", "(", "&", _, "."])
            && after.starts_with(&[".", "as_str"]);
        if is_looked_up || reads_wording(after) {
            found.push((lines[index], (*name).to_owned()));
        }
    }
    found
}

fn is_checked(path: &str) -> bool {
    let is_test = path.split('/').any(|part| is_among("benches testing testing.rs tests tests.rs", part));
    !is_test && !path.ends_with("_tests.rs") && !path.starts_with(CODEC)
}

#[test]
fn only_the_codec_reads_our_own_messages() {
    let mut unused: BTreeSet<_> = FOREIGN.iter().collect();
    let mut offences = Vec::new();
    for file in files(&["rs"]).expect("the tree can be listed") {
        let path = short(&file);
        if !is_checked(&path) {
            continue;
        }
        for (line, name) in reads(&std::fs::read_to_string(&file).expect("a listed file can be read")) {
            match FOREIGN.iter().find(|(listed, text, _)| *listed == path && *text == name) {
                Some(entry) => _ = unused.remove(entry),
                None => offences.push(format!("{path}:{line}: `{name}`")),
            }
        }
    }
    assert!(
        offences.is_empty(),
        "decide by an error code, a `StopCause` or another type; list a text of another system in FOREIGN:\n{}",
        offences.join("\n")
    );
    assert!(unused.is_empty(), "remove these from FOREIGN: {unused:?}");
}

#[test]
fn reading_a_message_is_told_from_showing_it() {
    let reading = [
        "state.reason.strip_prefix(RESTORING)",
        "state.reason == CLOSING_FILES",
        "[DISABLED, RELEASED].contains(&state.reason.as_str())",
        r#"match state.reason.as_str() { "drained" => true, _ => false }"#,
        r#"seen.reason.as_deref() != Some("drained")"#,
        r#"error.message().contains("for a service")"#,
        r#"error.to_string().ends_with("]")"#,
        r#"error.cause_text().is_some_and(|text| text.contains("no queue"))"#,
        "error\n    .message\n    .split('`')",
    ];
    for code in reading {
        assert_eq!(reads(code).len(), 1, "{code}");
    }
    let showing = [
        "error.code() == DLQ_RATIO",
        "state.reason.is_empty()",
        "before.message == after.message",
        "// message.contains(word)",
        "#[cfg(test)] mod tests { fn check() { message.contains(word); } }",
    ];
    for code in showing {
        assert!(reads(code).is_empty(), "{code}");
    }
}

#[test]
fn other_languages_agree_with_the_codec() {
    let read = |path: &str| std::fs::read_to_string(root().join(path)).expect("the file can be read");
    assert!(Remark::FunctionMissing.is_in(&read("sdk/python/conveyor_service/__main__.py")));
    assert!(Remark::FunctionReturnedNone.is_in(&read("sdk/python/conveyor_service/_tables.py")));
    let dashboard = read("dashboard/src/lib/attention.ts");
    assert!(ErrorText::new(&dashboard).has_code(DLQ_RATIO));
    for text in [dashboard.as_str(), Remark::FallingBehind.text()] {
        assert!(ErrorText::new(text).has_code("falling-behind"));
    }
}
