//! Finds the types that the rules of the translator ask for. A part that has been typed is not compiled again with the whole.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, PoisonError};

use arrow_schema::{DataType, Field, Schema, SchemaRef};
use conveyor_model::step::NamedExpr;
use conveyor_model::types::type_name;
use conveyor_sql::ast::{Expr, Ident};
use conveyor_sql::tree::{any, bare, integer, string, text};
use conveyor_sql::walk::try_change;

use super::{Result, Translator};
use crate::Aggregates;
use crate::aggregates::is_aggregate;
use crate::over::Over;

/// Whether a column of this type can stand for any expression of it. The zone of a time depends on where it comes from.
fn is_plain(of: &DataType) -> bool {
    of.is_numeric() || of.is_string() || *of == DataType::Boolean
}

/// A type as DuckDB names it.
pub fn sql_name(of: &DataType) -> String {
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

impl Translator<'_> {
    fn known_types(&self) -> MutexGuard<'_, BTreeMap<String, Result<DataType>>> {
        self.types.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The type of a tree that is translated already.
    pub fn type_of(&self, tree: &Expr) -> Result<DataType> {
        match bare(tree) {
            Expr::Identifier(name) if let Ok(field) = self.schema.field_with_name(&name.value) => {
                Ok(field.data_type().clone())
            }
            literal if string(literal).is_some() => Ok(DataType::Utf8View),
            literal if integer(literal).is_some() => Ok(DataType::Int64),
            tree => {
                let sql = text(tree);
                let known = self.known_types().get(&sql).cloned();
                known.unwrap_or_else(|| {
                    let found =
                        self.type_by_parts(tree).map_or_else(|| self.compiled_type(tree, self.schema), Ok);
                    self.known_types().insert(sql, found.clone());
                    found
                })
            }
        }
    }

    /// The type of a tree in which a column stands for each part that has been typed. `None` if the whole must be compiled.
    fn type_by_parts(&self, tree: &Expr) -> Option<DataType> {
        if self.known_types().is_empty() || any(tree, |node| matches!(node, Expr::Lambda(_))) {
            return None;
        }
        let (mut short, mut added) = (tree.clone(), Vec::new());
        try_change(&mut short, |part| {
            // A function may need a constant as such.
            if matches!(
                part,
                Expr::Function(_) | Expr::Case { .. } | Expr::Cast { .. } | Expr::BinaryOp { .. }
            ) && let Some(Ok(of)) = self.known_types().get(&text(part))
                && is_plain(of)
                && any(part, |node| matches!(node, Expr::Identifier(_)))
            {
                let name = format!("__part{}", added.len());
                added.push(Arc::new(Field::new(&name, of.clone(), true)));
                *part = Expr::Identifier(Ident::new(name));
            }
            Ok(())
        })
        .ok()
        .filter(|()| !added.is_empty())?;
        let schema = Arc::new(Schema::new([&self.schema.fields()[..], &added].concat()));
        self.compiled_type(&short, &schema).ok().filter(is_plain)
    }

    fn compiled_type(&self, tree: &Expr, schema: &SchemaRef) -> Result<DataType> {
        let entry = [NamedExpr { name: String::new(), expr: text(tree) }];
        let typed = match self.order {
            _ if !any(
                tree,
                |node| matches!(node, Expr::Function(call) if is_aggregate(call) || self.order.is_some() && call.over.is_some()),
            ) =>
            {
                crate::Expr::plan(&entry[0].expr, schema, false)?
            }
            Some(order) => Over::compile(order, &entry, schema)?.results.remove(0),
            None => {
                Aggregates::compile(&entry, schema, schema.fields()).map_err(|(_, error)| error)?.results()[0]
                    .clone()
            }
        };
        Ok(typed.data_type().clone())
    }
}
