//! Advice for the syntax of other dialects.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema};

#[test]
fn each_slip_is_answered_with_what_can_be_written() {
    let fields = [("id", DataType::Int64), ("note", DataType::Utf8View)];
    let input = Arc::new(Schema::new(fields.map(|(name, kind)| Field::new(name, kind, true)).to_vec()));
    for (slip, help) in [
        ("note = ‘JFK’", "plain single quotes"),
        ("WHERE id > 1", "the condition alone"),
        ("id > 1;", "semicolon"),
        ("id => 1", ">="),
        ("id =< 1", "<="),
        ("id > 1,5", "1.5"),
        ("note contains 'x'", "LIKE '%part%'"),
        ("note starts with 'x'", "LIKE 'part%'"),
        ("note like *x*", "single quotes"),
        ("id between 1 to 2", "BETWEEN 1 AND 2"),
        ("id > 1 and < 5", "repeat the column"),
        ("id is not 1", "= or <>"),
        ("id > 1 AND", "is incomplete"),
        ("id in (1, 2", "a matching )"),
        ("note = 'it's'", "'it''s'"),
    ] {
        let error = crate::Expr::compile(slip, &input).map(drop).expect_err(slip);
        assert!(error.help.as_ref().is_some_and(|given| given.contains(help)), "{slip}: {error:?}");
    }
}
