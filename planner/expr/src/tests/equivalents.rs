//! Advice for the functions of other dialects.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, TimeUnit};

use conveyor_sql::equivalents::*;

#[test]
fn a_cast_to_json_gets_advice() {
    for sql in ["'1'::json ->> 'a'", "CAST('1' AS JSONB)"] {
        let error = crate::Expr::compile(sql, &Arc::new(Schema::empty())).map(drop).unwrap_err();
        assert!(error.to_string().contains("no JSON type"), "{error}");
    }
}

#[test]
fn what_is_advised_can_be_written() {
    let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    let columns = [("t", time), ("s", DataType::Utf8View), ("n", DataType::Int64), ("c", DataType::Boolean)];
    let fields = columns.map(|(name, data_type)| Field::new(name, data_type, true));
    let input = Arc::new(Schema::new(fields.to_vec()));
    for (names, form) in FUNCTIONS {
        if let Err(error) = crate::Expr::compile(form, &input) {
            panic!("{form}: {error}");
        }
        for name in *names {
            let known = ["s", "t", "n"]
                .iter()
                .any(|of| crate::Expr::compile(&format!("{name}({of})"), &input).is_ok());
            assert!(!known, "`{name}` is a function here, too");
        }
    }
}
