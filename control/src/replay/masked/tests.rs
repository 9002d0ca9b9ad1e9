//! Tests of which corrected values are masked, kept or refused.

use arrow::array::StringViewArray;
use arrow::datatypes::{Field, Schema};
use conveyor_model::step::{MaskColumn, NamedExpr, Op, Step};
use conveyor_objects::EnvSecrets;

use super::*;

/// The SHA-256 of `abc`.
const HASH: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

/// A step from the column `mail` to the column `output`.
fn step(op: Op, output: &str) -> Step {
    let schema = |name: &str| Arc::new(Schema::new(vec![Field::new(name, DataType::Utf8View, true)]));
    Step { id: "step".into(), name: "step".into(), op, input: schema("mail"), output: schema(output) }
}

fn after_mask(method: MaskMethod) -> Columns {
    let op = Op::Mask { columns: vec![MaskColumn { name: "mail".into(), method }], key: None };
    trace::after(&step(op, "mail"), &Columns::new(), &Columns::new())
}

/// The value of `mail` that re-enters; `None` if the row is refused.
fn corrected(columns: Columns, old: Option<&str>, given: &str, inputs: &[&str]) -> Option<String> {
    let old: ArrayRef = Arc::new(StringViewArray::from(vec![old]));
    let old = RecordBatch::try_from_iter([("mail", old)]).unwrap();
    let given: ArrayRef = Arc::new(StringViewArray::from(vec![given]));
    let inputs = inputs.iter().map(|name| (*name).to_owned()).collect();
    let edit = Edit { name: "mail", old: &old, given: &given, rows: vec![0], inputs };
    let mut unfit = Unfit::new();
    let values = Masked { columns, secrets: Arc::new(EnvSecrets) }.column(&edit, &mut unfit).unwrap();
    unfit.is_empty().then(|| values.as_string_view().value(0).to_owned())
}

#[test]
fn a_value_is_masked_once() {
    let hashed = || after_mask(MaskMethod::Hash);
    assert_eq!(corrected(hashed(), None, "abc", &["mail"]).as_deref(), Some(HASH));
    assert_eq!(corrected(hashed(), Some(HASH), HASH, &["mail"]).as_deref(), Some(HASH));
    assert_eq!(corrected(hashed(), Some(HASH), "ba78", &["mail"]), None);
    assert_eq!(corrected(hashed(), None, HASH, &[]), None);
    for given in ["abcd", "**cd"] {
        let partial = after_mask(MaskMethod::Partial { keep: 2 });
        assert_eq!(corrected(partial, Some("**CD"), given, &["mail"]).as_deref(), Some("**cd"));
    }
}

#[test]
fn a_mask_follows_a_rename_but_not_a_formula() {
    let hashed = after_mask(MaskMethod::Hash);
    let rename = Op::Project { columns: vec![("contact".into(), "mail".into())] };
    assert_eq!(trace::after(&step(rename, "contact"), &hashed, &Columns::new())["contact"], hashed["mail"]);
    let compute =
        Op::Compute { columns: vec![NamedExpr { name: "mail".into(), expr: "upper(mail)".into() }] };
    let computed = trace::after(&step(compute, "mail"), &hashed, &Columns::new());
    assert_eq!(corrected(computed, None, "abc", &[]), None);
}
