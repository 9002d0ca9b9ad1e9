//! The fuzz target for the code that edits the JSON text of messages. `serde_json` judges each result.

use conveyor_formats::ndjson::patch::{Message, Messages, Place};
use conveyor_model::dead_letter::RowError;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use crate::targets::{Depth, Target};

/// The source rejects deeper messages before any edit.
const MOST_BRACKETS: usize = 100;
const HIDDEN: &str = "hidden";

type Edit = fn(&mut Message<'_>) -> Result<(), RowError>;
/// Checks the object after an edit against the object before it.
type Check = fn(&Map<String, Value>, &Map<String, Value>);

const CORPUS: [&str; 4] = [
    r#"{"id":1,"user":{"email":"a@b.c","name":"A"},"tags":["x",null],"big":12345678901234567890123}"#,
    r#"{ "user" : [ {"email": ["a", 2, true]}, {"email": null} ] , "env" : "dev", "id": -0.5e-3 }"#,
    r#"{"\u0075ser":{"em\u0061il":"\ud83d\ude00\n"},"user":{"email":7,"email":"b"},"id":"\\","env":{}}"#,
    r#"{"user.email":"flat","a":{"b":{"c":[[],[{}]]}},"user":null,"":""}"#,
];

const EDITS: [(Edit, Check); 7] = [
    (|message| message.set(&place(&["env"]), "7", true), sets_only_env),
    (|message| message.remove("id"), removes_only_id),
    (|message| message.rename("", &[("id".to_owned(), "key".to_owned())]), renames_id),
    (|message| message.mask("user.email", &mut |_| Ok(Some(HIDDEN.to_owned()))), hides_emails),
    (|message| message.nullify("user.email"), hides_emails),
    (|message| message.set(&place(&["user", "home", "city"]), "7", true), keeps_id),
    (|message| message.relocate(&["user".to_owned(), "email".to_owned()], &place(&["to"])), keeps_id),
];

pub(crate) fn target() -> Target {
    let corpus = CORPUS.map(|text| text.as_bytes().to_vec()).to_vec();
    Target { name: "message", corpus, binary: false, run: Box::new(|input| run(input).into()) }
}

fn run(input: &[u8]) -> Depth {
    let Ok(text) = std::str::from_utf8(input.trim_ascii()) else { return Depth::Refused };
    let is_one_object = text.starts_with('{') && !text.contains('\n') && is_json(text);
    if !is_one_object || text.matches(['{', '[']).count() > MOST_BRACKETS {
        return Depth::Refused;
    }
    let mut depth = Depth::Opened;
    for (edit, check) in EDITS {
        let mut messages = Messages::default();
        // A path that meets an unexpected shape fails the row, which is a valid result.
        if messages.push(text, edit).is_err() {
            continue;
        }
        let edited = messages.finish().expect("a message is UTF-8");
        assert!(is_json(edited.value(0)), "{}", edited.value(0));
        // `serde_json` cannot represent half of a surrogate pair, or a number such as 1e999.
        if let Ok(before) = serde_json::from_str(text) {
            check(&before, &serde_json::from_str(edited.value(0)).expect("an edit adds no such value"));
            depth = Depth::Whole;
        }
    }
    depth
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

fn place(keys: &[&str]) -> Place {
    Place::new(&Vec::from_iter(keys.iter().map(ToString::to_string)))
}

fn sets_only_env(before: &Map<String, Value>, after: &Map<String, Value>) {
    let mut expected = before.clone();
    expected.insert("env".to_owned(), 7.into());
    assert_eq!(*after, expected);
}

fn removes_only_id(before: &Map<String, Value>, after: &Map<String, Value>) {
    let mut expected = before.clone();
    expected.remove("id");
    assert_eq!(*after, expected);
}

fn renames_id(before: &Map<String, Value>, after: &Map<String, Value>) {
    assert!(!after.contains_key("id"));
    if let Some(id) = before.get("id") {
        assert_eq!(after.get("key"), Some(id));
    }
}

fn keeps_id(before: &Map<String, Value>, after: &Map<String, Value>) {
    assert_eq!(before.get("id"), after.get("id"));
}

fn hides_emails(before: &Map<String, Value>, after: &Map<String, Value>) {
    keeps_id(before, after);
    let users = after.get("user").map(elements).unwrap_or_default();
    let emails = users.into_iter().filter_map(|user| user.get("email")).chain(after.get("user.email"));
    for email in emails.flat_map(elements) {
        assert!(email.is_null() || email == HIDDEN, "{email} is left");
    }
}

/// The value itself, or what its lists hold at any depth.
fn elements(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(all) => all.iter().flat_map(elements).collect(),
        other => vec![other],
    }
}
