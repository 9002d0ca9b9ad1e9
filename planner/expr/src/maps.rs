//! Map access: `m['a']`, `m.a`, `m[k]`. DataFusion supports only constants of exactly the key type.

use arrow_schema::DataType;
use conveyor_model::types::type_name;
use datafusion_common::{DFSchema, Result, plan_err};
use datafusion_expr::expr::ScalarFunction;
use datafusion_expr::{Expr as Logical, ExprSchemable, lit};
use datafusion_functions_nested::expr_fn::{array_element, map_extract};

/// Takes a path into structs and maps step by step, each key in the type of its map's keys.
pub(crate) fn keyed(node: Logical, schema: &DFSchema) -> Result<Logical> {
    let Logical::ScalarFunction(ScalarFunction { func, args }) = &node else { return Ok(node) };
    let ("get_field", [base, path @ ..]) = (func.name(), args.as_slice()) else { return Ok(node) };
    let (mut value, mut has_map) = (base.clone(), false);
    for key in path {
        let Some(keys) = key_type(&value.get_type(schema)?) else {
            value = func.call(vec![value, key.clone()]);
            continue;
        };
        has_map = true;
        let given = key.get_type(schema)?;
        let alike =
            given == keys || given.is_string() && keys.is_string() || given.is_integer() && keys.is_integer();
        value = match key {
            Logical::Literal(key, _) if alike || given.is_string() => {
                func.call(vec![value, lit(key.cast_to(&keys)?)])
            }
            _ if alike => array_element(map_extract(value, key.clone().cast_to(&keys, schema)?), lit(1_i64)),
            _ => {
                let (keys, given) = (type_name(&keys), type_name(&given));
                return plan_err!("the keys of the map have the type {keys}, and this key is {given}");
            }
        };
    }
    Ok(if has_map { value } else { node })
}

fn key_type(map: &DataType) -> Option<DataType> {
    let DataType::Map(entries, _) = map else { return None };
    let DataType::Struct(pair) = entries.data_type() else { return None };
    Some(pair.first()?.data_type().clone())
}
