//! `DESCRIBE`: the names and types of a query's columns, as rows. The query itself gets no input.

use arrow::datatypes::DataType;
use conveyor_model::advice::literal;
use conveyor_model::types::type_name;
use serde_json::json;

use super::{Lowering, Rows};
use crate::trees::{Id, Result, column};

impl Lowering<'_> {
    pub(super) fn describe(&mut self, mut rows: Rows, columns: &[(String, Id)]) -> Result<usize> {
        let names = Vec::from_iter(columns.iter().map(|(name, _)| literal(name)));
        let types = columns
            .iter()
            .map(|(_, id)| Ok(literal(&sql_name(&self.typed(&rows, &column(*id))?.1))))
            .collect::<Result<Vec<_>>>()?;
        let [names, types] = [names, types].map(|all| format!("array_element([{}], n)", all.join(", ")));
        for (keyword, settings) in [
            ("aggregate", json!({"compute": {"n": "count(*)"}})),
            ("sql", json!(format!("SELECT UNNEST(generate_series(1, {})) AS n FROM input", columns.len()))),
            ("sort", json!(["n"])),
            ("compute", json!({"column_name": names, "column_type": types})),
            ("select", json!(["column_name", "column_type"])),
        ] {
            self.add(&mut rows, keyword, settings, None)?;
        }
        Ok(rows.step)
    }
}

/// A type as DuckDB names it.
fn sql_name(of: &DataType) -> String {
    let plain = match of {
        DataType::Boolean => "BOOLEAN",
        DataType::Int8 | DataType::UInt8 => "TINYINT",
        DataType::Int16 | DataType::UInt16 => "SMALLINT",
        DataType::Int32 | DataType::UInt32 => "INTEGER",
        DataType::Int64 | DataType::UInt64 => "BIGINT",
        DataType::Float32 => "FLOAT",
        DataType::Float64 => "DOUBLE",
        DataType::Timestamp(_, None) => "TIMESTAMP",
        DataType::Timestamp(..) => "TIMESTAMP WITH TIME ZONE",
        DataType::Duration(_) => "INTERVAL",
        DataType::List(item) | DataType::LargeList(item) => &format!("{}[]", sql_name(item.data_type())),
        DataType::Struct(all) => &format!(
            "STRUCT({})",
            Vec::from_iter(all.iter().map(|one| format!("{} {}", one.name(), sql_name(one.data_type()))))
                .join(", ")
        ),
        _ if of.is_string() => "VARCHAR",
        _ if of.is_binary() => "BLOB",
        _ => &type_name(of).to_uppercase().replace(' ', ""),
    };
    format!("{}{plain}", if of.is_unsigned_integer() { "U" } else { "" })
}
