//! The fast path against the scalar one.

use proptest::sample::{select, subsequence};

use super::*;
use crate::text::testing::same_on_all_paths;

const KEYS: [&str; 7] = ["id", "ts", "name", "amount", "a key that is not in the plan", "ok", "small"];
/// Values that are unusual or wrong in some column, separated by `|`.
const ODD: &[u8] = b"null||007|-0|1e2|1.|1.0|12x|300|12345678901234567|0.12345678| 1|1 |\"7\"|true|NaN|\"\"|\"a\\\"b\"|\"\\x\"|\
    \"\\ud800\"|\"\xff\"|\"a\tb\"|\"open|\"amount\"|\"}\"|{\"id\":1}|[1,[2]]|[|1,\"id\":2|1,\"amount\":2|1,\"new\":2|1}{\"id\":3|1\n";

fn any_line() -> impl Strategy<Value = Vec<u8>> {
    let odd = select(ODD.split(|byte| *byte == b'|').collect::<Vec<_>>());
    let values =
        (-20..20_i64, "[a-cé]{0,14}(x{50,130})?", -999..999, (0..70_usize, 0..70_usize), odd, any::<bool>());
    let record = values.prop_map(|(id, name, amount, (place, omitted), odd, has_return)| {
        let right = format!("{id}|\"2024-01-02T03:04:05Z\"|\"{name}\"|{amount}.25|\"x\"|true|{id}");
        let members = right.split('|').zip(0..).filter(|(_, at)| *at != omitted).map(|(value, at)| {
            [&b"\""[..], KEYS[at].as_bytes(), b"\":", if at == place { odd } else { value.as_bytes() }]
                .concat()
        });
        [&b"{"[..], &members.collect::<Vec<_>>().join(&b','), if has_return { b"}\r" } else { b"}" }].concat()
    });
    let others = [
        "",
        "}",
        "{}",
        ",\"amount\":1}",
        "{\"id\":1",
        "{\"amount\":1,\"id\":1}",
        "{\"id\":1} ",
        "\u{feff}{\"id\":1}",
    ];
    prop_oneof![60 => record, 1 => select(others.map(|line| line.as_bytes().to_vec()).to_vec())]
}

#[test]
fn the_tail_of_a_record_is_no_row() {
    let input = "{\"id\":1,\"amount\":2}\n,\"amount\":3}\n".repeat(50);
    let found = decode(&JSON, all(&flat()), input.as_bytes(), &[]);
    assert_eq!((found.rows.num_rows(), found.rejected.len()), (50, 50));
}

proptest! {
    #[test]
    fn blocks_give_what_single_lines_give(
        lines in prop::collection::vec(any_line(), 0..150),
        columns in subsequence(vec!["small", "ts", "id", "name", "day", "amount", "ok"], 0..=7),
        conditions in subsequence(vec![0, 1, 2, 3, 4], 0..3),
        (batch_rows, max_record_bytes) in (1..200_usize, select(vec![200, 1 << 20, 1 << 20])),
    ) {
        let above = |column: &str, value| Condition::Compare { column: column.into(), op: Comparison::Gt, value };
        let tests = [
            above("id", Literal::Int(-10)),
            above("amount", Literal::Float(0.0)),
            above("name", Literal::Text("b".into())),
            Condition::IsNull { column: "day".into(), negated: false },
            Condition::IsNull { column: "ts".into(), negated: true },
        ];
        let options = DecodeOptions {
            full_schema: flat(),
            projection: columns.into_iter().map(String::from).collect(),
            predicate: Predicate { all: conditions.into_iter().map(|at: usize| tests[at].clone()).collect() },
            batch_rows,
            max_record_bytes,
        };
        same_on_all_paths(|| decode(&JSON, options.clone(), &lines.join(&b'\n'), &[]));
    }
}

/// Any JSON text of about this type: with other orders of keys, missing and repeated ones, spaces and [`ODD`] values.
fn any_value(of: &DataType) -> BoxedStrategy<Vec<u8>> {
    let joined = |(items, gap): (Vec<Vec<u8>>, &str), [open, close]: [u8; 2]| {
        [vec![open], items.join(gap.as_bytes()), vec![close]].concat()
    };
    let gap = || prop_oneof![30 => Just(","), 5 => Just(", "), 1 => Just("\t,")];
    let member = |name: &str, of: &DataType| {
        let key = format!("\"{name}\":").into_bytes();
        any_value(of).prop_map(move |value| [key.clone(), value].concat())
    };
    let text = |pattern: &'static str| pattern.prop_map(String::into_bytes).boxed();
    let usual = match of {
        DataType::List(item) => (prop::collection::vec(any_value(item.data_type()), 0..4), gap())
            .prop_map(move |items| joined(items, *b"[]"))
            .boxed(),
        DataType::Struct(fields) => {
            let members = Vec::from_iter(
                fields
                    .iter()
                    .map(|field| prop::option::weighted(0.8, member(field.name(), field.data_type()))),
            );
            let members = (members, 0..40_usize).prop_map(|(mut members, turn)| {
                let turn = if turn < members.len() { turn } else { 0 };
                members.rotate_left(turn);
                members.into_iter().flatten().collect()
            });
            (members, gap()).prop_map(move |members| joined(members, *b"{}")).boxed()
        }
        DataType::Map(..) => text(r#"\{("([a-f]|\\u0061)":[0-9](,"[a-fé]" ?: ?(null|1)){0,2})?\}"#),
        DataType::Utf8View => text(r#""([a\]\{é]|\\["\\n]|\\u00e9|x{20,70}){0,5}""#),
        DataType::Date32 => text("\"2024-02-[12][0-9]\""),
        DataType::Boolean => text("true|false"),
        DataType::Int8 => text("-?[1-9][0-9]?"),
        _ => text(r"-?[0-9](\.[0-9]{1,2})?"),
    };
    prop_oneof![40 => usual, 1 => select(ODD.split(|byte| *byte == b'|').map(<[u8]>::to_vec).collect::<Vec<_>>())].boxed()
}

fn nested() -> SchemaRef {
    use DataType::{Boolean, Date32, Decimal128, Float32, Float64, Int8, Int64, Utf8View};
    let (object, list) = (
        |fields: &[(&str, DataType)]| DataType::Struct(schema(fields).fields().clone()),
        |of| DataType::new_list(of, true),
    );
    let home = object(&[("day", Date32), ("tags", list(Utf8View)), ("size", Float32)]);
    schema(&[
        ("id", Int8),
        (
            "items",
            list(object(&[
                ("id", Int8),
                ("amount", Float64),
                ("name", Utf8View),
                ("price", Decimal128(5, 2)),
            ])),
        ),
        ("user", object(&[("name", Utf8View), ("ok", Boolean), ("home", home)])),
        ("counts", conveyor_model::types::map_of(Int64)),
        ("name", Utf8View),
    ])
}

proptest! {
    #[test]
    fn nested_values_are_those_of_their_trees(
        lines in prop::collection::vec(any_value(&DataType::Struct(nested().fields().clone())), 0..30),
        columns in subsequence(vec!["id", "items", "user", "counts", "name"], 1..=5),
        batch_rows in 1..40_usize,
    ) {
        let options = DecodeOptions { projection: columns.into_iter().map(String::from).collect(), batch_rows, ..all(&nested()) };
        same_on_all_paths(|| decode(&JSON, options.clone(), &lines.join(&b'\n'), &[]));
    }
}
