//! Pins columns to the types with which a pipeline started, whatever would be inferred from newer files.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_schema::{DataType, FieldRef, Fields, Schema};
use conveyor_model::columns::Columns;
use conveyor_model::message::is_hidden;
use conveyor_model::plan::{Mode, Plan, SourcePlan};
use conveyor_model::source::{DiscoverRequest, Examined, SourceConnector};
use serde_json::Value;

use crate::types::type_name;

/// Most bytes of type names in a warning.
const LONGEST_TYPES: usize = 400;

/// Gives a source's columns the types they have in `plan`, if the manifest still describes the same source.
/// New columns are appended. `connector` says which settings are sniffed rather than written.
pub fn keep(plan: &Plan, connector: &dyn SourceConnector, request: &DiscoverRequest, found: &mut Examined) {
    if let Some(before) = same_source(plan, connector, request) {
        pin_types(before, found);
        set_switches(&mut found.config, connector, request);
    }
}

/// Whether a setting is a switch that changes no rows, which leaves its source the same.
fn is_switch(connector: &dyn SourceConnector, name: &str, value: &Value) -> bool {
    value.is_boolean() && !connector.alters_rows(name) && !connector.inferred_settings().contains(&name)
}

/// Gives the stored settings the switches of the manifest.
fn set_switches(stored: &mut Value, connector: &dyn SourceConnector, request: &DiscoverRequest) {
    let (Value::Object(stored), Value::Object(asked)) = (stored, &request.config) else { return };
    stored.retain(|name, value| asked.contains_key(name) || !is_switch(connector, name, value));
    let switches = asked.iter().filter(|(name, value)| is_switch(connector, name, value));
    stored.extend(switches.map(|(name, value)| (name.clone(), value.clone())));
}

/// Likewise, but only for column order: rows appended to a text file must keep the same order.
pub fn keep_order(
    plan: &Plan,
    connector: &dyn SourceConnector,
    request: &DiscoverRequest,
    found: &mut Examined,
) {
    if let Some(before) = same_source(plan, connector, request)
        .filter(|_| connector.input(&found.config).matches_columns_by_name)
    {
        let now = &found.discovered.schema;
        let fields = in_order(now.fields(), before.full_schema.fields());
        found.discovered.schema = Arc::new(Schema::new_with_metadata(fields, now.metadata().clone()));
    }
}

/// A request that needs no data to be examined, because it has the settings and columns of `plan` and is one for a
/// streaming source. `None` if the manifest describes another source.
pub fn without_input(
    plan: &Plan,
    connector: &dyn SourceConnector,
    request: &DiscoverRequest,
) -> Option<DiscoverRequest> {
    let before = same_source(plan, connector, request)?;
    let mut config = before.config.clone();
    set_switches(&mut config, connector, request);
    let declared = discovered(before).cloned().collect();
    Some(DiscoverRequest { config, declared, mode: Mode::Streaming, ..request.clone() })
}

/// Fields, and the members of structs among them, in the order that they had. New ones come last.
fn in_order(now: &Fields, before: &Fields) -> Fields {
    let places: HashMap<_, usize> = before.iter().map(|field| field.name()).zip(0..).collect();
    let with_members = |field: &FieldRef| match (
        field.data_type(),
        places.get(field.name()).map(|at| before[*at].data_type()),
    ) {
        (DataType::Struct(now), Some(DataType::Struct(before))) => {
            Arc::new(field.as_ref().clone().with_data_type(DataType::Struct(in_order(now, before))))
        }
        _ => field.clone(),
    };
    let mut fields: Vec<FieldRef> = now.iter().map(with_members).collect();
    fields.sort_by_key(|field| places.get(field.name()).copied().unwrap_or(usize::MAX));
    fields.into()
}

fn same_source<'a>(
    plan: &'a Plan,
    connector: &dyn SourceConnector,
    request: &DiscoverRequest,
) -> Option<&'a SourcePlan> {
    if connector.capabilities().schema_from_catalog {
        return None;
    }
    let sources = plan.sources().map(|(_, source)| source);
    let mut sources = sources.filter(|s| s.name == *request.name && s.connector == connector.spec().name);
    sources.next().filter(|before| {
        let mut switched = (*before).clone();
        set_switches(&mut switched.config, connector, request);
        is_same(&switched, request, connector.inferred_settings())
    })
}

/// A source's columns, without those that the planner adds.
fn discovered(source: &SourcePlan) -> impl Iterator<Item = &FieldRef> {
    let added = conveyor_model::replica::unchanged_columns();
    source.full_schema.fields().iter().filter(move |field| ***field != added && !is_hidden(field.name()))
}

fn pin_types(before: &SourcePlan, found: &mut Examined) {
    let now = found.discovered.schema.clone();
    let (had, has) = (Columns::of(&before.full_schema), Columns::of(&now));
    for field in before.full_schema.fields() {
        if let Some(today) = has.get(field.name())
            && today.data_type() != field.data_type()
            // Text and decimals keep digits that a float would lose, so that would be bad advice.
            && !(today.data_type().is_floating()
                && (field.data_type().is_string() || field.data_type().is_decimal()))
        {
            let (name, kept, other) =
                (field.name(), type_name(field.data_type()), type_name(today.data_type()));
            found.warnings.push(if kept.len() + other.len() > LONGEST_TYPES {
                format!(
                    "`{name}` keeps the type that the pipeline started with, although its current data suggests \
                     another. Values that do not fit become dead letters, and new members are dropped. Declare its \
                     type under `schema` to change it"
                )
            } else {
                format!(
                    "`{name}` stays {kept}, the type that the pipeline started with; its current data suggests \
                     {other}. Values that do not fit become dead letters. Set `{}` to change it. A folder of \
                     typed files, such as Parquet, then needs a reset",
                    conveyor_model::advice::schema(name, &other)
                )
            });
        }
    }
    let new = now.fields().iter().filter(|field| !had.has(field.name()));
    let fields: Vec<FieldRef> = discovered(before).chain(new).cloned().collect();
    found.discovered.schema = Arc::new(Schema::new_with_metadata(fields, now.metadata().clone()));
    found.config.clone_from(&before.config);
}

/// Whether the source had these settings and declared columns.
fn is_same(before: &SourcePlan, request: &DiscoverRequest, finds: &[&str]) -> bool {
    // Its columns follow the tables that the queries name.
    if !request.queried_tables.is_empty() {
        return false;
    }
    let (Value::Object(had), Value::Object(asked)) = (&before.config, &request.config) else { return false };
    let columns = Columns::of(&before.full_schema);
    let declared = request
        .declared
        .iter()
        .all(|field| columns.get(field.name()).is_some_and(|had| had.data_type() == field.data_type()));
    declared
        && asked.iter().all(|(name, value)| had.get(name) == Some(value))
        && had.keys().all(|name| asked.contains_key(name) || finds.contains(&name.as_str()))
}

#[cfg(test)]
mod tests {
    use arrow_schema::{DataType, Field};
    use conveyor_model::plan::{Mode, Retry};
    use conveyor_model::predicate::Predicate;
    use conveyor_model::source::{Discovered, Pushdown};
    use serde_json::json;

    use super::*;

    fn schema(fields: &[(&str, DataType)]) -> Arc<Schema> {
        let fields = fields.iter().map(|(name, kind)| Field::new(*name, kind.clone(), true));
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }

    fn request(config: Value, declared: &[(&str, DataType)]) -> DiscoverRequest {
        let declared = schema(declared).fields().iter().cloned().collect();
        DiscoverRequest {
            name: "s".into(),
            config,
            declared,
            mode: Mode::Streaming,
            keeps_other_fields: false,
            queried_tables: Vec::new(),
        }
    }

    #[test]
    fn columns_keep_their_types_and_new_ones_come_last() {
        let before = SourcePlan {
            name: "s".into(),
            connector: "file".into(),
            config: json!({"path": "in", "delimiter": ";"}),
            full_schema: schema(&[("id", DataType::Int64), ("price", DataType::Int64)]),
            projection: Vec::new(),
            predicate: Predicate::default(),
            event_time: None,
            omitted: conveyor_model::dropped::Omitted::default(),
            retry: Retry::default(),
        };
        for (config, declared, same) in [
            (json!({"path": "in"}), &[][..], true),
            (json!({"path": "in"}), &[("id", DataType::Int64)][..], true),
            (json!({"path": "in"}), &[("price", DataType::Float64)][..], false),
            (json!({"path": "other"}), &[][..], false),
            (json!({"path": "in", "header": false}), &[][..], false),
        ] {
            assert_eq!(
                is_same(&before, &request(config.clone(), declared), &["delimiter"]),
                same,
                "{config} {declared:?}"
            );
        }
        let today = [("price", DataType::Float64), ("note", DataType::Utf8View), ("id", DataType::Int64)];
        let discovered = Discovered {
            schema: schema(&today),
            projection: true,
            predicate: Pushdown::No,
            notes: Vec::new(),
        };
        let mut found = Examined { discovered, config: json!({"path": "in"}), warnings: Vec::new() };
        pin_types(&before, &mut found);
        let wanted = [("id", DataType::Int64), ("price", DataType::Int64), ("note", DataType::Utf8View)];
        assert_eq!(found.discovered.schema, schema(&wanted));
        assert_eq!(found.config, before.config);
        assert!(
            matches!(&found.warnings[..], [one] if one.contains("`price` stays int64")),
            "{:?}",
            found.warnings
        );
    }
}
