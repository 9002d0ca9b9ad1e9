//! Facts survive being stored, in exactly the forms that releases have written.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::{DataType, Field, Schema};
use proptest::prelude::*;
use serde_json::json;

use crate::Position;
use crate::facts::*;
use crate::predicate::OptionalConditions;
use crate::statistics::Statistics;

const NAME: &str = "[a-z][a-z0-9_-]{0,8}";

proptest! {
    #[test]
    fn edge_names_round_trip(from in NAME, to in NAME, number in 1..12_usize) {
        use EdgeRole::{DeadLetters, Main, Partial, Right};
        for role in [Main, Right, Partial, DeadLetters] {
            let mut name = EdgeName::new(&from, &to).with_role(role);
            name.number = number;
            let text = name.to_string();
            prop_assert_eq!(name.ends(), Some((from.as_str(), to.as_str())));
            prop_assert_eq!(EdgeName::parse(&text), name);
        }
    }
}

#[test]
fn edge_names_have_their_documented_forms() {
    for (text, number, role) in [
        ("a->b", 1, EdgeRole::Main),
        ("a->b#2#right", 2, EdgeRole::Right),
        ("a->b#partial", 1, EdgeRole::Partial),
        ("a->b#dead-letters", 1, EdgeRole::DeadLetters),
    ] {
        let mut name = EdgeName::new("a", "b").with_role(role);
        name.number = number;
        assert_eq!(name.to_string(), text);
        assert_eq!(EdgeName::parse(text), name);
    }
    let partial = EdgeName::parse("a->b#2#partial");
    assert!(partial.accompanies(&EdgeName::parse("a->b#2")));
    assert!(!partial.accompanies(&EdgeName::parse("a->b")));
}

#[test]
fn operator_ids_have_their_released_forms() {
    for (stored, place) in [
        ("pairs", FailedAt::Stage("pairs")),
        ("pairs#right", FailedAt::RightInput("pairs")),
        ("pairs#either", FailedAt::EitherInput("pairs")),
        ("a->pairs#right.when", FailedAt::Condition("a->pairs#right")),
    ] {
        assert_eq!(place.to_string(), stored);
        assert_eq!(FailedAt::parse(stored), place);
    }
}

#[test]
fn positions_have_their_released_forms() {
    let plain = Position(json!({"read": 1}));
    let holding = plain.clone().with_held_messages(true);
    assert_eq!(holding.0, json!({"read": 1, "holdsMessages": true}));
    assert!(holding.holds_messages() && !plain.holds_messages());
    assert_eq!(holding.with_held_messages(false), plain);

    let split = "requires-a-newer-version-of-conveyor#2";
    assert_eq!(RecordsSplit::new(2).to_string(), split);
    assert_eq!(RecordsSplit::parse(split), Some(RecordsSplit::new(2)));
}

#[test]
fn schema_facts_have_their_released_forms() {
    fn check<T: PartialEq + std::fmt::Debug>(fact: SchemaFact<T>, value: T, key: &str, stored: &str) {
        let mut schema = Schema::empty();
        fact.set(&mut schema, &value);
        assert_eq!(schema.metadata[key], stored);
        assert_eq!(fact.take(&mut schema), Some(value));
        assert!(!fact.is_set(&schema));
    }
    let names = vec!["a".to_owned(), "b".to_owned()];
    let texts = BTreeMap::from([("id".to_owned(), TextOf::Uuid)]);
    check(SchemaFact::FEEDS_ONLY_TABLES, (), "conveyor.only-tables", "true");
    check(SchemaFact::KEEPS_REJECTED, (), "conveyor.marks-rejected", "true");
    check(SchemaFact::DATABASE_ZONE, "UTC".to_owned(), "conveyor.time-zone", "UTC");
    check(SchemaFact::CODE_HASH, "ff".to_owned(), "conveyor.code", "ff");
    check(SchemaFact::TEXT_COLUMNS, texts, "conveyor.as-text", r#"{"id":"uuid"}"#);
    check(SchemaFact::TABLE_KEYS, vec![names.clone(), vec![]], "conveyor.keys", r#"[["a","b"],[]]"#);
    check(SchemaFact::OUTSIDE_COLUMNS, names, "conveyor.elsewhere", "a\nb");

    let mut schema = Schema::empty();
    OptionalConditions::LocalTimes.declare(&mut schema);
    Statistics::default().attach(&mut schema);
    SourceTable::store(&[], &mut schema);
    assert_eq!(
        BTreeSet::from_iter(schema.metadata.keys().map(String::as_str)),
        BTreeSet::from(["conveyor.conditions.local-times", "conveyor.statistics", "conveyor.tables"])
    );

    for (kind, stored) in [(ResultKind::ByKey, "by-key"), (ResultKind::Log, "log")] {
        let mut change = Field::new("_change", DataType::Utf8View, true);
        kind.attach(&mut change);
        assert_eq!(change.metadata()["conveyor.result"], stored);
        assert_eq!(ResultKind::of(&Schema::new(vec![change])), Some(kind));
    }
}

#[test]
fn config_facts_have_their_released_forms() {
    let mut config = json!({"#otherFields": true, "a": 1, "b": 2});
    assert_eq!(ConfigFact::KEEPS_OTHER_FIELDS.take(&mut config), Some(true));
    assert_eq!(config.to_string(), r#"{"a":1,"b":2}"#);
}
