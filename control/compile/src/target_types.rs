//! `inferTypes: target`: a column of text files that is copied to an existing table is read with the type that it has there.
//!
//! This is also the one rule for the tables that sinks have created: such a column keeps its type while the values fit, and else gets theirs.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef};
use conveyor_model::Result;
use conveyor_model::facts::{SchemaFact, is_alterable};
use conveyor_model::plan::Plan;
use conveyor_planner::lineage::{Lineage, Relation};
use conveyor_planner::{Catalog, Objects};

/// Columns to add to the `schema` of each source.
pub(crate) type Declared = BTreeMap<String, Vec<FieldRef>>;

/// The columns whose inferred types in `plan` should be those of their tables. The first table decides.
pub(crate) async fn find(objects: &Objects, plan: &Plan, catalog: &Catalog) -> Result<Declared> {
    let registry = &catalog.registry;
    let (mut declared, mut requests) = (Declared::new(), objects.discoveries(&plan.pipeline).sources);
    requests
        .retain(|(connector, request)| registry.sources[connector.as_str()].guesses_types(&request.config));
    for (index, (_, sink)) in plan.sinks().enumerate().filter(|_| !requests.is_empty()) {
        let asked = registry.sinks[sink.connector.as_str()].target_columns(&sink.config).await;
        let table = asked.map_err(|error| error.in_pipeline(&plan.pipeline).at(&sink.name))?;
        if table.is_empty() {
            continue;
        }
        for column in &Lineage::of(plan, &|_, _| Vec::new())?.outputs[index].columns {
            let same = table.iter().find(|field| *field.name() == column.name);
            let is_alike = |field: &&Field| field.name().to_lowercase() == column.name.to_lowercase();
            let Some(there) = same.or_else(|| table.iter().find(is_alike)) else { continue };
            for origin in column.origins.iter().filter(|origin| origin.relation == Relation::Identity) {
                let (source, name) =
                    (origin.input.strip_prefix("source:").unwrap_or_default(), &origin.column);
                let lacks = |fields: &Vec<FieldRef>| fields.iter().all(|field| field.name() != name);
                let is_open = requests.iter().any(|(_, of)| *of.name == *source && lacks(&of.declared))
                    && declared.get(source).is_none_or(lacks);
                let inferred = plan
                    .sources()
                    .find(|(_, of)| of.name == source)
                    .and_then(|(_, of)| of.full_schema.field_with_name(name).ok());
                let empty =
                    catalog.sources.get(source).and_then(|of| SchemaFact::EMPTY_COLUMNS.get(&of.schema));
                let is_empty = empty.is_some_and(|all| all.contains(name));
                let choose = |inferred: &Field| match is_alterable(there) {
                    true => kept(inferred.data_type(), is_empty, there.data_type()),
                    false => followed(inferred.data_type(), there.data_type()),
                };
                if let Some(kind) = inferred.filter(|_| is_open).and_then(choose) {
                    declared
                        .entry(source.to_owned())
                        .or_default()
                        .push(Arc::new(Field::new(name, kind, true)));
                }
            }
        }
    }
    Ok(declared)
}

/// The type to read, unless the sink converts the inferred one without loss.
fn followed(inferred: &DataType, there: &DataType) -> Option<DataType> {
    if there.is_string() {
        return (!inferred.is_string() && !inferred.is_nested()).then_some(DataType::Utf8View);
    }
    // A column without values is inferred as text, and one whose sample has no fraction as integers.
    let differs = inferred.is_string()
        && (there.is_numeric() || matches!(there, DataType::Boolean | DataType::Date32))
        || inferred.is_numeric() && there.is_decimal()
        || inferred.is_integer() && *there == DataType::Float64;
    (differs && inferred != there).then(|| there.clone())
}

/// The type of a column that the sink could alter, if it holds all values of the inferred one.
fn kept(inferred: &DataType, is_empty: bool, there: &DataType) -> Option<DataType> {
    let fits = !inferred.is_nested()
        && !there.is_nested()
        && (is_empty || there.is_string() || inferred.is_integer() && *there == DataType::Float64);
    let there = if there.is_string() { &DataType::Utf8View } else { there };
    (fits && !there.is_binary() && inferred != there).then(|| there.clone())
}

#[cfg(test)]
mod tests {
    use DataType::{Date32, Float64, Int64, Utf8, Utf8View};

    use super::*;

    #[test]
    fn an_alterable_column_keeps_its_type_only_while_the_values_fit() {
        assert_eq!(kept(&Int64, false, &Float64), Some(Float64));
        assert_eq!(kept(&Int64, false, &Utf8), Some(Utf8View));
        assert_eq!(kept(&Utf8View, true, &Date32), Some(Date32));
        assert_eq!(kept(&Utf8View, false, &Date32), None);
        assert_eq!(kept(&Float64, false, &Int64), None);
    }
}
