//! Refuses a query that would compare a database's numbers, intervals, enums or padded strings as the text that they are read as.
//! Warns of one that orders text which has a collation there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_schema::{Schema, SchemaRef};
use conveyor_model::facts::SchemaFact;
use conveyor_model::relational::{CONSOLIDATE, TABLE, TextOf};
use conveyor_model::step::{Flatten, LookupResult, NamedExpr, Op};
use conveyor_query::text_values::{Text, TextUses, Use, either};

use super::Catalog;
use super::flow::{Kind, OnEvents, Vertex};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::steps::context::timeline::copies;
use crate::steps::lookup::prefixed;
use crate::steps::windowed::Windowed;

type Columns = BTreeMap<String, Text>;

pub(super) fn check(flow: &[Vertex], catalog: &Catalog, diags: &mut Diagnostics) {
    // Earlier releases accept the other steps, which are defined on text.
    let is_checked = |vertex: &Vertex| {
        vertex.on_events != OnEvents::Guard || vertex.inputs.iter().any(|port| flow[port.from].has_changes)
    };
    if !flow.iter().any(is_checked) {
        return;
    }
    for (vertex, text, used) in misuses(flow, catalog, TextUses::default(), read_by) {
        if is_checked(vertex) {
            let (message, help) = explain(&text, used);
            diags.error_help(codes::READ_AS_TEXT, &vertex.at, message, help);
        }
    }
    let mut told = BTreeSet::new();
    for (vertex, Text { column, reader, .. }, _) in
        misuses(flow, catalog, TextUses::of_collations(), collated)
    {
        let of_reader = collations(catalog.sources.get(&reader).map(|found| &found.schema));
        if let Some(collation) = of_reader.get(&column).filter(|_| told.insert(column.clone())) {
            let message =
                format!("this orders `{column}` by its bytes, and the database by the collation {collation}");
            let help = "capitals and accents can give another first row, minimum or order; `lower(…)` removes the effect of capitals";
            diags.warning(codes::OTHER_COLLATION, &vertex.at, message, help.to_owned());
        }
    }
}

/// The first misuse in each step. `read_by` gives the columns to follow of a source or a lookup.
fn misuses<'f>(
    flow: &'f [Vertex],
    catalog: &Catalog,
    mut uses: TextUses,
    read_by: fn(&str, Option<&SchemaRef>) -> Columns,
) -> Vec<(&'f Vertex, Text, Use)> {
    let (mut all, mut found) = (Vec::<Columns>::new(), Vec::new());
    let sources = catalog.sources.iter().map(|(name, found)| (name, &found.schema));
    if sources.chain(&catalog.lookups).all(|(name, schema)| read_by(name, Some(schema)).is_empty()) {
        return found;
    }
    for vertex in flow {
        for port in &vertex.inputs {
            uses.columns.clone_from(&all[port.from]);
            port.when.iter().for_each(|sql| drop(uses.expression(sql)));
        }
        uses.columns = united(vertex, false, flow, &all);
        let mut output = match &vertex.kind {
            Kind::Source(_) => {
                read_by(&vertex.id, catalog.sources.get(&vertex.id).map(|found| &found.schema))
            }
            Kind::Op(op) => {
                let right = match op.lookup_table() {
                    Some(table) => read_by(table, catalog.lookups.get(table)),
                    None => united(vertex, true, flow, &all),
                };
                let input = vertex.inputs.first().map_or(&vertex.schema, |port| &flow[port.from].schema);
                step(op, [input, &vertex.schema], &right, &mut uses)
            }
            _ => uses.columns.clone(),
        };
        output.retain(|name, _| {
            vertex
                .schema
                .field_with_name(name)
                .is_ok_and(|of| of.data_type().is_string() || of.data_type().is_nested())
        });
        all.push(output);
        found.extend(uses.misuse.take().map(|(text, used)| (vertex, text, used)));
    }
    found
}

fn collations(schema: Option<&SchemaRef>) -> BTreeMap<String, String> {
    schema.and_then(|schema| SchemaFact::DATABASE_CATALOG.get(schema)).unwrap_or_default().collations
}

fn collated(reader: &str, schema: Option<&SchemaRef>) -> Columns {
    let text =
        |column: String| (column.clone(), Text { of: TextOf::Label, column, reader: reader.to_owned() });
    collations(schema).into_keys().map(text).collect()
}

/// A lookup's schema as a plan has it.
pub(super) fn without_facts(schema: &SchemaRef) -> SchemaRef {
    let mut schema = Schema::clone(schema);
    SchemaFact::TEXT_COLUMNS.take(&mut schema);
    Arc::new(schema)
}

fn read_by(reader: &str, schema: Option<&SchemaRef>) -> Columns {
    let fact: Option<BTreeMap<String, TextOf>> =
        schema.and_then(|schema| SchemaFact::TEXT_COLUMNS.get(schema));
    let text = |(column, of): (String, _)| (column.clone(), Text { of, column, reader: reader.to_owned() });
    fact.into_iter().flatten().map(text).collect()
}

/// The columns of the left or the right inputs of a vertex.
fn united(vertex: &Vertex, right: bool, flow: &[Vertex], all: &[Columns]) -> Columns {
    let inputs = || vertex.inputs.iter().filter(|port| port.right == right).map(|port| port.from);
    let column = |name: &String| {
        let with_it = inputs().filter(|from| flow[*from].schema.index_of(name).is_ok());
        Some((name.clone(), with_it.map(|from| all[from].get(name).cloned()).reduce(either)??))
    };
    inputs().flat_map(|from| all[from].keys()).filter_map(column).collect()
}

/// Checks a step, and returns its columns.
fn step(op: &Op, [input, schema]: [&SchemaRef; 2], right: &Columns, uses: &mut TextUses) -> Columns {
    let copied = |(name, text): (&String, &Text)| {
        Vec::from_iter(copies(op, name, input).into_iter().map(|copy| (copy, text.clone())))
    };
    let mut output = Columns::from_iter(uses.columns.iter().flat_map(copied));
    let mut computed = op.setting::<Vec<NamedExpr>>("compute").unwrap_or_default();
    let added =
        || schema.fields().iter().map(|field| field.name()).filter(|name| input.index_of(name).is_err());
    let windowed = Windowed::of(op);
    // The same row always has the same text.
    if let Some(grouping) = windowed.as_ref().and_then(Windowed::grouping)
        && ![TABLE, CONSOLIDATE].contains(&op.keyword())
    {
        grouping.key.iter().for_each(|name| uses.key(uses.columns.get(name).cloned()));
    }
    if let Some(lookup) = op.lookup() {
        return join(&lookup.on, &lookup.select, &lookup.result, right, uses);
    }
    match (op, windowed) {
        (Op::Filter { expr }, _) => drop(uses.expression(expr)),
        (Op::Validate { rules, .. }, _) => rules.iter().for_each(|rule| drop(uses.expression(&rule.expr))),
        (Op::Compute { columns }, _) => computed.clone_from(columns),
        (Op::Cast { columns }, _) => columns.iter().for_each(|column| uses.cast(output.remove(&column.name))),
        (Op::Sql { query }, _) => {
            for (name, text) in uses.select(query) {
                let names = name.map_or_else(|| added().cloned().collect(), |name| vec![name]);
                output.extend(names.into_iter().map(|name| (name, text.clone())));
            }
        }
        (Op::Flatten(Flatten::Structs { separator, .. }), _) => output.extend(added().filter_map(|name| {
            let member =
                uses.members.iter().find(|(member, _)| name.ends_with(&format!("{separator}{member}")));
            let parent =
                uses.columns.iter().find(|(parent, _)| name.starts_with(&format!("{parent}{separator}")));
            Some((name.clone(), member.or(parent)?.1.clone()))
        })),
        (_, Some(Windowed::Top(top))) => top.order_by.iter().for_each(|term| uses.order_term(&term.expr)),
        (_, Some(Windowed::Other(_))) => {
            op.setting::<Vec<String>>("orderBy").iter().flatten().for_each(|term| uses.order_term(term));
        }
        (_, Some(Windowed::Join(of))) => {
            uses.columns = join(&of.on, &of.select, &of.result, right, uses);
            of.filter.iter().for_each(|sql| drop(uses.expression(sql)));
            return uses.columns.clone();
        }
        _ => {}
    }
    for NamedExpr { name, expr } in computed {
        output.remove(&name);
        output.extend(uses.expression(&expr).map(|text| (name, text)));
    }
    output
}

type Pairs<'a> = &'a [(String, String)];

fn join(
    on: Pairs<'_>,
    select: Pairs<'_>,
    result: &LookupResult,
    right: &Columns,
    uses: &mut TextUses,
) -> Columns {
    for (ours, theirs) in on {
        uses.pair(uses.columns.get(ours).cloned(), right.get(theirs).cloned());
    }
    let mut output = uses.columns.clone();
    for (new, text) in select.iter().map(|(new, from)| (new, right.get(from).cloned())) {
        if let LookupResult::Nest(_) = result {
            uses.members.extend(text.map(|text| (new.clone(), text)));
        } else {
            output.remove(&prefixed(result, new));
            output.extend(text.map(|text| (prefixed(result, new), text)));
        }
    }
    output
}

fn explain(Text { of, column, reader }: &Text, used: Use) -> (String, String) {
    let declare = |kind: &str| format!("`schema: {{{column}: {kind}}}` in `{reader}`");
    let why = match used {
        Use::Order => "has another order than its type in the database",
        Use::Equality => "can differ where the database finds the values equal",
        Use::Argument => "would give this another result than its type in the database",
    };
    let help = match of {
        TextOf::Padded(_) => {
            format!("write `rtrim({column})`; to use it with its padding, declare {}", declare("string"))
        }
        TextOf::Label => {
            format!("rank its values with CASE; to order it as text, write `CAST({column} AS VARCHAR)`")
        }
        TextOf::Uuid => "write the UUID in lower case, with its four hyphens".to_owned(),
        TextOf::Number => format!("CAST it, or declare its type, as with {}", declare("\"decimal(18, 2)\"")),
        _ => format!(
            "convert it in the database; to compare it as text, write `CAST({column} AS VARCHAR)` or declare {}",
            declare("string")
        ),
    };
    (format!("`{column}` of `{reader}` is read as text, which {why}"), help)
}
