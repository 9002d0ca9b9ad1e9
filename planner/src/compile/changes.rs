//! Change streams: stops updates and deletes before steps that can only add rows, and passes unchanged values on to sinks.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_schema::{Schema, SchemaRef};
use conveyor_expr::Expr;
use conveyor_model::changes::{CHANGE, LSN, SEQ, TABLE};
use conveyor_model::facts::SchemaFact;
use conveyor_model::plan::{Edge, Node, NodeInput, Plan};
use conveyor_model::predicate::{Comparison, Condition, Literal};
use conveyor_model::replica::{INSERTS_ONLY, applies_changes, unchanged_columns};
use conveyor_model::step::{OnFail, Op, Rule};

use super::Catalog;
use super::flow::{Kind, OnEvents, Port, Vertex};
use super::needs::before;
use crate::graph::Graph;
use crate::steps::context::output::columns_of;
use crate::steps::context::timeline::copies;
use crate::steps::windowed::Windowed;

/// Ends the id of the step that [`guard`] adds. It changes no rows, so it is no edit.
pub(crate) const GUARD: &str = ".inserts-only";

/// A step that computes with one of these treats changes as events on purpose.
const EVENT_COLUMNS: [&str; 3] = [CHANGE, SEQ, LSN];

/// Conditions on `_table` that must all hold, in SQL.
type Tables = BTreeSet<String>;

/// Whether a vertex is a source of changes.
pub(super) fn is_stream(vertex: &Vertex, graph: &Graph, catalog: &Catalog) -> bool {
    let Kind::Source(source) = vertex.kind else { return false };
    let Some(def) = &graph.sources[source].connector else { return false };
    catalog.registry.sources.get(def.name.as_str()).is_some_and(|connector| {
        match connector.replica_support() {
            Some(replica) => replica.reads_changes(&def.config),
            None => connector.capabilities().schema_from_catalog && vertex.schema.index_of(LSN).is_ok(),
        }
    })
}

/// Adds a `validate` step after each source whose changes would count as rows. It comes before all filters, because an
/// update that a filter drops still replaces a row that has passed.
pub(super) fn guard(flow: &mut Vec<Vertex>, graph: &Graph, catalog: &Catalog) {
    let is_guarded = |vertex: &Vertex| {
        is_stream(vertex, graph, catalog)
            && vertex.schema.field_with_name(CHANGE).is_ok_and(|of| of.data_type().is_string())
    };
    if !flow.iter().any(is_guarded) {
        return;
    }
    for (v, paths) in counted(flow).into_iter().enumerate().rev() {
        if paths.is_empty() || !is_guarded(&flow[v]) {
            continue;
        }
        let mut expr = format!("{CHANGE} IN ('insert', 'create')");
        if !paths.contains(&Tables::new()) && flow[v].schema.index_of(TABLE).is_ok() {
            let paths: Vec<_> = paths.into_iter().map(|all| Vec::from_iter(all).join(" AND ")).collect();
            expr += &format!(" OR NOT ({})", paths.join(" OR "));
        }
        let rules = vec![Rule { name: INSERTS_ONLY.to_owned(), expr }];
        let guard = Vertex {
            id: format!("{}{GUARD}", flow[v].id),
            kind: Kind::Op(Op::Validate { rules, on_fail: OnFail::Fail }),
            inputs: vec![Port::of(v)],
            asked: None,
            ..flow[v].clone()
        };
        flow.iter_mut()
            .flat_map(|vertex| &mut vertex.inputs)
            .for_each(|port| port.from += usize::from(port.from >= v));
        flow.insert(v + 1, guard);
    }
}

/// For each vertex, the tables whose changes would count as rows on some path from it.
fn counted(flow: &[Vertex]) -> Vec<BTreeSet<Tables>> {
    let mut all = vec![BTreeSet::<Tables>::new(); flow.len()];
    for (v, vertex) in flow.iter().enumerate().rev() {
        for port in &vertex.inputs {
            let input = &flow[port.from].schema;
            let uses_events = || {
                let used = before(&vertex.kind, &BTreeSet::new(), input);
                // A step that needs no column takes the first.
                input
                    .fields()
                    .iter()
                    .skip(1)
                    .any(|of| used.contains(of.name()) && EVENT_COLUMNS.contains(&of.name().as_str()))
            };
            let (paths, filter) = match (&vertex.kind, vertex.windowed()) {
                (_, Some(_)) if vertex.on_events == OnEvents::Count => continue,
                (_, Some(Windowed::Other(_))) => continue,
                (_, Some(Windowed::Join(join))) if port.right => {
                    if vertex.is_as_of_join() || join.select.iter().any(|(_, column)| column == CHANGE) {
                        continue;
                    }
                    (BTreeSet::from([Tables::new()]), None)
                }
                (Kind::Op(Op::Filter { expr }), _) => (all[v].clone(), Some(expr)),
                (Kind::Op(Op::Project { .. }), _) => (all[v].clone(), None),
                _ if uses_events() => continue,
                (_, Some(Windowed::Aggregate(_) | Windowed::Top(_))) => {
                    (BTreeSet::from([Tables::new()]), None)
                }
                _ => (all[v].clone(), None),
            };
            let limits: Option<Vec<_>> =
                filter.into_iter().chain(&port.when).map(|sql| tables(sql, input)).collect();
            let Some(limits) = limits.map(|limits| Tables::from_iter(limits.into_iter().flatten())) else {
                continue;
            };
            all[port.from].extend(paths.iter().map(|path| path | &limits));
        }
    }
    all
}

/// The tables that a filter lets pass; `None` if it chooses kinds of changes. Dropping only the deletes is no such
/// choice: it aims at the table's current rows, and misses them.
fn tables(sql: &str, input: &SchemaRef) -> Option<Tables> {
    let expr = Expr::compile_boolean(sql, input).ok()?;
    if expr.columns().iter().all(|column| column == TABLE) {
        return Some([format!("({sql}\n)")].into());
    }
    let (mut tables, mut kinds) = (Tables::new(), vec!["insert", "update", "delete"]);
    for condition in expr.pushdown().0.all {
        let (column, values, is_among) = match condition {
            Condition::In { column, values } => (column, values, true),
            Condition::Compare { column, op: op @ (Comparison::Eq | Comparison::NotEq), value } => {
                (column, vec![value], op == Comparison::Eq)
            }
            _ => continue,
        };
        if column == CHANGE {
            kinds.retain(|kind| values.contains(&Literal::Text((*kind).to_owned())) == is_among);
        } else if column == TABLE {
            let values: Vec<_> = values.iter().map(Literal::to_string).collect();
            tables.insert(format!(
                "{TABLE} {}IN ({})",
                if is_among { "" } else { "NOT " },
                values.join(", ")
            ));
        }
    }
    (!expr.columns().contains(CHANGE) || kinds == ["insert", "update"]).then_some(tables)
}

/// Whether a step or an outgoing condition of a node decides anything by `_change`, or replaces it.
fn reads_kind(plan: &Plan, node: &Node) -> bool {
    let mut steps = node.steps.iter().filter(|step| !matches!(step.op, Op::Project { .. }));
    let mut conditions = plan.outputs(node.id).filter_map(|edge| edge.when.as_ref());
    steps.any(|step| before(&Kind::Op(step.op.clone()), &BTreeSet::new(), &step.input).contains(CHANGE))
        || node.steps.iter().any(|step| {
            step.output.index_of(CHANGE).is_ok()
                && !copies(&step.op, CHANGE, &step.input).iter().any(|copy| copy == CHANGE)
        })
        || conditions.any(|sql| columns_of(sql, &node.schema).iter().any(|name| name == CHANGE))
}

/// Adds [`unchanged_columns`] where a source and its sinks support it. A step would take such a value for null.
pub(super) fn pass_unchanged(plan: &mut Plan, catalog: &Catalog) {
    let registry = &catalog.registry;
    let applies = |node: &Node| applies_changes(node, registry);
    let column = Arc::new(unchanged_columns());
    let add = |schema: &mut SchemaRef| {
        let fields: Vec<_> = schema.fields().iter().chain([&column]).cloned().collect();
        *schema = Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()));
    };
    let has_table =
        |node: &Node| node.steps.iter().any(|step| step.op.keyword() == conveyor_model::relational::TABLE);
    let is_applied = plan.nodes.iter().any(|node| applies(node) || has_table(node));
    for at in (0..plan.nodes.len()).filter(|_| is_applied) {
        let id = plan.nodes[at].id;
        let leaves = |edge: &Edge| edge.from == id && !edge.carries_dead_letters();
        let is_direct = plan.nodes[at].steps.is_empty()
            && plan.edges.iter().filter(|edge| leaves(edge)).all(|edge| {
                let by_table = |sql: &String| columns_of(sql, &edge.schema).iter().all(|name| name == TABLE);
                let is_whole = edge.projection.is_none() && edge.when.iter().all(by_table);
                is_whole && applies(plan.node(edge.to)) && plan.inputs(edge.to).count() == 1
            });
        let mut reached = BTreeSet::from([id]);
        for edge in
            plan.edges.iter().filter(|edge| !edge.carries_dead_letters() && !has_table(plan.node(edge.to)))
        {
            reached.extend(reached.contains(&edge.from).then_some(edge.to));
        }
        let only_tables = reached.iter().all(|node| plan.node(*node).sink().is_none());
        let is_unread = !reached.iter().any(|node| reads_kind(plan, plan.node(*node)));
        let NodeInput::Source(source) = &mut plan.nodes[at].input else { continue };
        let replica =
            registry.sources.get(source.connector.as_str()).and_then(|connector| connector.replica_support());
        if only_tables && is_unread && replica.is_some_and(|of| of.marks_rejected(&source.config)) {
            SchemaFact::KEEPS_REJECTED.declare(Arc::make_mut(&mut source.full_schema));
        }
        // In a test the rows are given, and no connector has examined the source.
        if !catalog.settings.contains_key(&source.name)
            || !replica.is_some_and(|of| of.omits_unchanged_values(&source.config))
            || source.full_schema.index_of(column.name()).is_ok()
        {
            continue;
        }
        add(&mut source.full_schema);
        if only_tables {
            SchemaFact::FEEDS_ONLY_TABLES.declare(Arc::make_mut(&mut source.full_schema));
        }
        if is_direct {
            source.projection.push(column.name().clone());
            add(&mut plan.nodes[at].schema);
            for edge in plan.edges.iter_mut().filter(|edge| leaves(edge)) {
                add(&mut edge.schema);
                add(&mut plan.nodes[edge.to.0 as usize].schema);
            }
        }
    }
}
