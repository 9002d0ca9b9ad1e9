//! Examples of each edit, and a comparison with `serde_json` on generated and damaged messages.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::ndjson::message::object_of_line;

fn place(path: &str) -> Place {
    Place::new(&Vec::from_iter(path.split('.').map(str::to_owned)))
}

fn patched(text: &str, edit: impl FnOnce(&mut Message<'_>) -> Patched) -> Result<String, String> {
    let mut messages = Messages::default();
    messages.push(text, edit).map_err(|error| error.message)?;
    Ok(messages.finish().unwrap().value(0).to_owned())
}

fn redact(value: Scalar<'_>) -> Patched<Option<String>> {
    match value {
        Scalar::Object => Err(unexpected("a", "text", "an object")),
        _ => Ok(Some("***".to_owned())),
    }
}

#[test]
fn a_value_is_set_in_its_place_or_at_the_end() {
    for (text, path, value, adds_null, expected) in [
        (r#"{"b": 1.50, "c":1e400}"#, "a", "7", true, r#"{"b": 1.50, "c":1e400,"a":7}"#),
        (
            r#"{ "\u0061" : 1 , "b":"\"a\"", "a":2}"#,
            "a",
            "7",
            true,
            r#"{ "\u0061" : 7 , "b":"\"a\"", "a":7}"#,
        ),
        ("{ }", "a.b", "7", true, r#"{ "a":{"b":7}}"#),
        (r#"{"a":null,"c":{"a":1}}"#, "a.b", "7", true, r#"{"a":{"b":7},"c":{"a":1}}"#),
        (r#"{"c":{"a":1}}"#, "a", "null", false, r#"{"c":{"a":1}}"#),
        (r#"{"a":1}"#, "a", "null", false, r#"{"a":null}"#),
        (r#"{"a\/b":1}"#, "a/b", "2", true, r#"{"a\/b":2}"#),
    ] {
        assert_eq!(patched(text, |message| message.set(&place(path), value, adds_null)).unwrap(), expected);
    }
    let error = patched(r#"{"a":[1]}"#, |message| message.set(&place("a.b"), "1", true)).unwrap_err();
    assert!(error.contains("expected an object, found a list"), "{error}");
}

#[test]
fn each_occurrence_is_removed_or_masked() {
    let text = r#"{"u":{"m":"x","n":1,"\u006d":["y",null,[2]]},"u.m":true,"u":[{"m":3},null,{ }],"m":"z"}"#;
    assert_eq!(
        patched(text, |message| message.remove("u.m")).unwrap(),
        r#"{"u":{"n":1},"u":[{},null,{ }],"m":"z"}"#
    );
    assert_eq!(
        patched(text, |message| message.mask("u.m", &mut redact)).unwrap(),
        r#"{"u":{"m":"***","n":1,"\u006d":["***",null,["***"]]},"u.m":"***","u":[{"m":"***"},null,{ }],"m":"z"}"#
    );
    let error = patched(r#"{"u":"secret"}"#, |message| message.remove("u.m")).unwrap_err();
    assert!(error.contains("found text") && !error.contains("secret"), "{error}");
}

#[test]
fn fields_are_renamed_at_once_and_moved() {
    let names = [("a", "b"), ("b", "a"), ("c", "d"), ("absent", "e")]
        .map(|(old, new)| (old.to_owned(), new.to_owned()));
    assert_eq!(
        patched(r#"{"a": 1, "d":0, "b": 2, "c":3, "e":4}"#, |message| message.rename("", &names)).unwrap(),
        r#"{"b": 1, "a": 2, "d":3, "e":4}"#
    );
    let from = ["u".to_owned(), "m".to_owned()];
    let moved = |text| patched(text, |message| message.relocate(&from, &place("m"))).unwrap();
    assert_eq!(moved(r#"{"u":{"m":[1.0, 2],"n":1}}"#), r#"{"u":{"n":1},"m":[1.0, 2]}"#);
    assert_eq!(moved(r#"{"u":null}"#), r#"{"u":null}"#);
}

fn objects() -> impl Strategy<Value = Value> {
    let object =
        |inner| prop::collection::btree_map("[abé\"]", inner, 0..4).prop_map(|members| json!(members));
    let leaves = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[a\"\\\\\u{1}é{},:]{0,20}".prop_map(Value::from),
    ];
    let values = leaves.prop_recursive(4, 24, 4, move |inner| {
        prop_oneof![prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from), object(inner)]
    });
    object(values.boxed())
}

/// Changes `a.b` in a tree. Returns false if the path meets a scalar.
fn change_in(tree: &mut Value, path: &[&str], change: fn(&mut serde_json::Map<String, Value>, &str)) -> bool {
    match (tree, path) {
        (Value::Null, _) => true,
        (Value::Array(items), _) => items.iter_mut().all(|item| change_in(item, path, change)),
        (Value::Object(members), [last]) => {
            change(members, last);
            true
        }
        (Value::Object(members), [key, rest @ ..]) => {
            members.get_mut(*key).is_none_or(|inner| change_in(inner, rest, change))
        }
        _ => false,
    }
}

fn parsed(text: Result<String, String>) -> Option<Value> {
    Some(serde_json::from_str(&text.ok()?).expect("an edit keeps a message valid"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn edits_equal_those_of_a_tree(tree in objects(), is_spaced in any::<bool>()) {
        let text = if is_spaced { format!("{tree:#}").replace('\n', " ").replace("\"a\":", "\"\\u0061\":") } else { tree.to_string() };
        let tree: Value = serde_json::from_str(&text).unwrap();
        let expected = |change| {
            let mut tree = tree.clone();
            change_in(&mut tree, &["a", "b"], change).then_some(tree)
        };
        prop_assert_eq!(parsed(patched(&text, |message| message.remove("a.b"))), expected(|members, key| drop(members.remove(key))));
        prop_assert_eq!(
            parsed(patched(&text, |message| message.nullify("a.b"))),
            expected(|members, key| members.get_mut(key).into_iter().for_each(|value| *value = Value::Null))
        );
        let with_value = (tree["a"].is_null() || tree["a"].is_object()).then(|| {
            let mut tree = tree.clone();
            tree["a"]["b"] = json!([1]);
            tree
        });
        prop_assert_eq!(parsed(patched(&text, |message| message.set(&place("a.b"), "[1]", true))), with_value);
        prop_assert_eq!(patched(&text, |message| message.remove("absent.b")), Ok(text.clone()));
    }

    #[test]
    fn damaged_messages_are_found_and_never_panic(
        tree in objects(),
        damages in prop::collection::vec((any::<prop::sample::Index>(), "[]\\[{}\",:\\\\u0-9eE+. \t-]{0,2}"), 1..4),
    ) {
        let mut characters = Vec::from_iter(tree.to_string().chars());
        for (index, new) in damages {
            let at = index.index(characters.len() + 1);
            characters.splice(at..characters.len().min(at + 1), new.chars());
        }
        let text = String::from_iter(characters);
        let is_valid = serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok() && text.trim_start().starts_with('{');
        prop_assert_eq!(object_of_line(text.as_bytes()).is_ok(), is_valid, "{}", text);
        let text = text.trim();
        let names = [("a".to_owned(), "b".to_owned())];
        for result in [
            patched(text, |message| message.remove("a.b")),
            patched(text, |message| message.mask("a.b", &mut redact)),
            patched(text, |message| message.rename("a", &names)),
            patched(text, |message| message.set(&place("a.b"), "1", true)),
            patched(text, |message| message.relocate(&["a".to_owned()], &place("b.a"))),
        ] {
            if let (true, Ok(changed)) = (is_valid, result) {
                prop_assert!(object_of_line(changed.as_bytes()).is_ok(), "{} became {}", text, changed);
            }
        }
    }
}
