//! `verify`: compares copied tables and results with their source, or has tables copied again.

pub(super) mod compare;

use std::fmt;

use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeOutput, Plan, SourcePlan};
use conveyor_model::relational::is_keyed_result;
use conveyor_model::replica::{ReplicaSink, ReplicaSource, Table, TableReader, copied_source};
use conveyor_model::sink::SinkRequest;
use conveyor_model::{Error, Result};
use serde_json::{Value, json};

use self::compare::{Report, Strictness, qualified};
use crate::args::{Format, VerifyArgs};
use crate::manifests::{self, Failure, Loaded};
use crate::output::talk;
use crate::{codes, output, probes};

pub(super) const REPAIR: &str = "stop the writes to the source, and let the pipeline catch up; if rows still differ, \
    see `conveyorctl dlq ls`, or copy their table again with `conveyorctl verify MANIFEST --recopy TABLE`";

const REPAIR_RESULT: &str = "stop the writes to the source, and let the pipeline catch up; if rows still differ, see `conveyorctl dlq ls`. \
    If someone has changed the result's table, empty it: the pipeline fills it again. A `string_agg` or `array_agg` needs an `ORDER BY` to be equal, \
    and the order of text differs where `plan` warns of `other-collation`";

/// A table of the source, and its copy if that exists.
type Pair = (Box<dyn TableReader>, Option<Box<dyn TableReader>>);

/// A sink that copies the tables of a source.
pub(super) struct Replica<'a> {
    source: (&'a dyn ReplicaSource, &'a SourcePlan),
    pub(super) sink: &'a dyn ReplicaSink,
    pub(super) request: SinkRequest,
    tables: Vec<Pair>,
}

pub(super) async fn run(args: &VerifyArgs, registry: &Registry) -> Result<(), Failure> {
    let loaded = manifests::load(&args.files, registry, true).await?;
    manifests::show_warnings(&loaded.skipped());
    let mut replicas = replicas(&loaded, registry, args.recopy.is_empty()).await?;
    select(&mut replicas, if args.recopy.is_empty() { &args.table } else { &args.recopy })?;
    let strictness = if args.ignore_definitions { Strictness::Rows } else { Strictness::Types };
    let (mut documents, mut differing) = (Vec::new(), 0);
    for replica in &replicas {
        if !args.recopy.is_empty() {
            documents.extend(replica.copy_again().await?);
            continue;
        }
        let reports = replica.compare(strictness, args.max_keys).await?;
        differing += reports.iter().filter(|report| !report.equal).count();
        match args.output {
            Format::Text => show(replica, &reports, 3)?,
            _ => documents.extend(reports.iter().map(|report| replica.document(json!(report)))),
        }
    }
    if args.output != Format::Text {
        output::documents(documents, args.output)?;
    }
    let help =
        if replicas.iter().all(|one| is_keyed_result(&one.request.schema)) { REPAIR_RESULT } else { REPAIR };
    if differing == 0 { Ok(()) } else { Err(differs(differing).help(help).into()) }
}

pub(super) fn differs(tables: usize) -> Error {
    Error::runtime(codes::COPY_DIFFERS, format!("the copy differs from its source in {tables} table(s)"))
}

/// The sinks that can be compared. Names each other one on standard error.
pub(super) async fn replicas<'a>(
    loaded: &'a Loaded,
    registry: &'a Registry,
    with_results: bool,
) -> Result<Vec<Replica<'a>>> {
    let mut all = Vec::new();
    for plan in loaded.compiled.iter().map(|compiled| &compiled.plan) {
        let nodes = plan.nodes.iter().filter(|node| matches!(node.output, NodeOutput::Sink(_)));
        for (node, (connector, request)) in nodes.zip(probes::sink_requests(plan)) {
            let source = copied_source(plan, node).and_then(|source| {
                Some((registry.sources.get(source.connector.as_str())?.replica_support()?, source))
            });
            let sink = registry.sinks.get(connector).and_then(|sink| sink.replica_support());
            if let Some((source, sink)) = source.zip(sink)
                && let Some(originals) = source.0.tables(&source.1.config).await?
                && let Some(copies) =
                    sink.copies(&request, &Vec::from_iter(originals.iter().map(|of| of.table()))).await?
            {
                all.push(Replica {
                    source,
                    sink,
                    request,
                    tables: originals.into_iter().zip(copies).collect(),
                });
            } else if with_results
                && let Some(sink) = sink
                && let Some(result) = result(loaded, plan, (sink, &request), registry).await?
            {
                all.push(result);
            } else {
                let (pipeline, sink) = (&plan.pipeline, &request.name);
                talk(format_args!(
                    "{pipeline}, sink {sink}: not compared, as it is no unchanged copy of tables, nor the result of a query over one database"
                ));
            }
        }
    }
    Ok(all)
}

/// Pairs the result of a sink with the answer of the source's database to its query.
async fn result<'a>(
    loaded: &Loaded,
    plan: &'a Plan,
    (sink, request): (&'a dyn ReplicaSink, &SinkRequest),
    registry: &'a Registry,
) -> Result<Option<Replica<'a>>> {
    let query = loaded
        .objects
        .result_query(&plan.pipeline, &request.name)
        .filter(|_| is_keyed_result(&request.schema));
    let planned = |(name, source): &(Option<String>, String)| {
        Some((name.clone(), plan.sources().find(|(_, of)| of.name == *source)?.1))
    };
    let sources = Vec::from_iter(query.iter().flat_map(|query| &query.sources).filter_map(planned));
    if let Some((query, (_, source))) = query.zip(sources.first())
        && let Some(connector) =
            registry.sources.get(source.connector.as_str()).and_then(|of| of.replica_support())
        && let Some(ours) = sink.result(request).await?
        && let Some(theirs) = connector.answer(&sources, &query.sql, (ours.table(), &request.schema)).await?
    {
        return Ok(Some(Replica {
            source: (connector, source),
            sink,
            request: request.clone(),
            tables: vec![(theirs, Some(ours))],
        }));
    }
    Ok(None)
}

/// Keeps the tables with these names, or all without a name. Fails if nothing would be compared.
fn select(replicas: &mut Vec<Replica<'_>>, names: &[String]) -> Result<()> {
    let has_name = |table: &Table, name: &String| table.name == *name || qualified(table) == *name;
    let tables = || replicas.iter().flat_map(|replica| &replica.tables).map(|(original, _)| original.table());
    if tables().next().is_none() {
        return Err(Error::bad_input(codes::NOTHING_TO_VERIFY, "there is no copy to compare").help(
            "`verify` needs a PostgreSQL source with `tables`, a PostgreSQL sink with `mode: changes`, and no step \
             that changes or filters rows, apart from `table` and `sql`",
        ));
    }
    if let Some(name) = names.iter().find(|name| !tables().any(|table| has_name(table, name))) {
        return Err(Error::bad_input(codes::NOTHING_TO_VERIFY, format!("no table `{name}` is copied"))
            .help("write its name in the source, without quotes"));
    }
    replicas.retain_mut(|replica| {
        replica
            .tables
            .retain(|(of, _)| names.is_empty() || names.iter().any(|name| has_name(of.table(), name)));
        !replica.tables.is_empty()
    });
    Ok(())
}

/// Prints the reports, with at most `max_notes` notes each.
pub(super) fn show(replica: &Replica<'_>, reports: &[Report], max_notes: usize) -> Result<()> {
    output::line(&replica.to_string())?;
    for report in reports {
        let counts = report.source_rows.zip(report.copy_rows);
        let counts = counts.map(|(source, copy)| format!(": {source} rows, {copy} in the copy"));
        let verdict = if report.equal { "equal" } else { "differs" };
        output::line(&format!("  {verdict:7} {}{}", report.table, counts.unwrap_or_default()))?;
        let (mut lines, columns) = (report.definitions.clone(), report.key_columns.join(","));
        lines.extend(report.keys.iter().map(|one| format!("{:7} ({columns})={}", one.difference, one.key)));
        lines.extend(report.more_keys.then(|| "and more keys".to_owned()));
        lines.extend(report.notes.iter().take(max_notes).map(|note| format!("note: {note}")));
        lines.extend((report.notes.len() > max_notes).then(|| "`-o json` has more notes".to_owned()));
        lines
            .iter()
            .try_for_each(|line| output::line(&format!("    {}", line.replace(char::is_control, " "))))?;
    }
    Ok(())
}

impl Replica<'_> {
    pub(super) async fn compare(&self, strictness: Strictness, max_keys: usize) -> Result<Vec<Report>> {
        let mut reports = Vec::new();
        for (original, copy) in &self.tables {
            let report = compare::tables(&**original, copy.as_deref(), strictness, max_keys).await;
            reports.push(report.map_err(|error| error.at(qualified(original.table())))?);
        }
        Ok(reports)
    }

    async fn copy_again(&self) -> Result<Vec<Value>> {
        let ((connector, source), mut documents) = (self.source, Vec::new());
        for (original, _) in &self.tables {
            let name = qualified(original.table());
            if !connector.copy_again(&self.request.pipeline, source, original.table()).await? {
                let message = format!("the source `{}` cannot copy one table again", source.name);
                return Err(Error::bad_input(codes::NOTHING_TO_VERIFY, message).help("use `run --reset`"));
            }
            talk(format_args!(
                "{self}: {name} will be copied again by the running pipeline, or by its next run"
            ));
            documents.push(self.document(json!({"table": name, "recopy": true})));
        }
        Ok(documents)
    }

    fn document(&self, mut of_table: Value) -> Value {
        of_table["namespace"] = json!(self.request.pipeline.namespace);
        of_table["pipeline"] = json!(self.request.pipeline.name);
        of_table["sink"] = json!(*self.request.name);
        of_table
    }
}

impl fmt::Display for Replica<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, sink {}", self.request.pipeline, self.request.name)
    }
}
