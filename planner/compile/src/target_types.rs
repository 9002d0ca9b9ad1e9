//! `inferTypes: target`: a column of text files that is copied to an existing table is read with the type that it has there.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef};
use conveyor_model::Result;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_planner::Objects;
use conveyor_planner::lineage::{Lineage, Relation};

/// Columns to add to the `schema` of each source.
pub(crate) type Declared = BTreeMap<String, Vec<FieldRef>>;

/// The columns whose inferred types in `plan` should be those of their tables. The first table decides.
pub(crate) async fn find(objects: &Objects, plan: &Plan, registry: &Registry) -> Result<Declared> {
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
            let Some(there) = table.iter().find(|field| *field.name() == column.name) else { continue };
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
                if let Some(kind) =
                    inferred.filter(|_| is_open).and_then(|of| followed(of.data_type(), there.data_type()))
                {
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
