//! Compiles manifests into plans: discovers schemas through the connectors and passes both to the planner.

use std::collections::BTreeMap;

use async_trait::async_trait;
use conveyor_model::connector::Registry;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::Plan;
use conveyor_model::{Error, Kind, PipelineId, Positions, Result, instance};
use conveyor_planner::{
    Answers, Catalog, Compiled, Diagnostic, Document, Objects, Options, Question, Severity,
};

use crate::changed_defaults::{self, EarlierRuns, Trials};
use crate::codes;
use crate::plain_numbers::{self, Column};
use crate::samples::{ReadSample, Sample};
use crate::target_types::{self, Declared};

/// Resolves references to the schemas of a cluster.
pub type ResolveSchemas<'a> = &'a (dyn Fn(&mut Objects) -> Result<()> + Sync);

/// Namespace of pipelines that name none.
pub const NAMESPACE: &str = "default";

/// Which pipelines of the manifests to compile, and how.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Only the pipeline with this name.
    pub pipeline: Option<String>,
    /// Only pipelines of this namespace; with a name, `default` by default.
    pub namespace: Option<String>,
    /// Default number of subtasks per node.
    pub parallelism: u32,
    /// Whether to run schema discovery on sources and lookups. Without it only declared columns are known.
    pub look_outside: bool,
    /// Plans that pipelines resume under; inferred columns keep their types from these.
    pub kept: BTreeMap<PipelineId, Plan>,
    /// Plans of finished jobs, whose columns may get new types but keep their order.
    pub ended: BTreeMap<PipelineId, Plan>,
    /// The resume positions of each pipeline's sources.
    pub restore: BTreeMap<PipelineId, Positions>,
    /// What earlier releases have run.
    pub earlier: EarlierRuns,
}

impl Selection {
    /// Whether it may select the pipeline that has this name in the manifests, or an instance of it.
    pub fn may_mean(&self, id: &PipelineId) -> bool {
        self.pipeline.as_ref().is_none_or(|name| *name == id.name || instance::is_of(&id.name, name))
            && self.namespace.as_ref().is_none_or(|namespace| *namespace == id.namespace)
    }
}

/// The resume positions of all sources after an epoch.
pub fn positions(manifest: &Manifest) -> Positions {
    manifest.positions()
}

/// Compiled pipelines and their warnings.
#[derive(Debug)]
pub struct Loaded {
    /// Compiled pipelines, in the order of the manifests. One with `enabled: false` has a warning instead.
    pub compiled: Vec<Compiled>,
    /// Warnings.
    pub warnings: Vec<Diagnostic>,
    /// The parsed objects.
    pub objects: Objects,
}

impl Loaded {
    /// The warnings about pipelines that were skipped because of `enabled: false`.
    pub fn skipped(&self) -> Vec<Diagnostic> {
        self.warnings.iter().filter(|warning| warning.code == codes::PIPELINE_DISABLED).cloned().collect()
    }
}

/// Why manifests could not be compiled.
#[derive(Debug)]
pub enum Failure {
    /// All errors in the manifests.
    Diagnostics(Vec<Diagnostic>),
    /// The manifests look valid, but a system that they refer to is unreachable.
    Unreachable(Vec<Diagnostic>),
    /// Anything else.
    Error(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Error(error)
    }
}

/// Discovers and compiles.
///
/// # Errors
/// All mistakes of all documents at once.
pub async fn compile(
    documents: &[Document],
    selection: &Selection,
    registry: &Registry,
) -> Result<Loaded, Failure> {
    compile_in(None, documents, selection, registry).await
}

/// Like [`compile`], with the named schemas of a cluster.
pub async fn compile_in(
    schemas: Option<ResolveSchemas<'_>>,
    documents: &[Document],
    selection: &Selection,
    registry: &Registry,
) -> Result<Loaded, Failure> {
    compile_with_samples(None, schemas, documents, selection, registry).await
}

/// Like [`compile_in`]. With `read_sample`, functions are planned on the first rows of their input.
pub async fn compile_with_samples(
    read_sample: Option<ReadSample>,
    schemas: Option<ResolveSchemas<'_>>,
    documents: &[Document],
    selection: &Selection,
    registry: &Registry,
) -> Result<Loaded, Failure> {
    let mut parsed = conveyor_planner::parse(documents, registry);
    parsed.require_values_of(|id| selection.may_mean(id));
    if let Some(resolve) = schemas {
        resolve(&mut parsed.objects)?;
    }
    let (mut errors, mut warnings) = split(parsed.diagnostics);
    let pipelines = choose(&parsed.objects, selection, errors.is_empty())?;
    let options = Options { default_parallelism: selection.parallelism.max(1), ..Options::default() };
    let mut compiled = Vec::new();
    let mut unreachable = Vec::new();
    for id in &pipelines {
        if parsed.objects.is_disabled(id) {
            let message = format!("the pipeline {id} is skipped, since it has `enabled: false`");
            let help = "set `enabled: true` to use it".to_owned();
            warnings.extend(parsed.objects.warning(id, codes::PIPELINE_DISABLED, message, help));
        }
        let compiler = Compiler { registry, selection, options: &options, read_sample };
        if let Some(refusal) =
            changed_defaults::check(&mut parsed.objects, id, &selection.earlier, registry, &compiler).await?
        {
            errors.push(refusal);
            continue;
        }
        let fresh = Selection { look_outside: selection.look_outside, ..Selection::default() };
        let known = if parsed.objects.is_rebuild(id, registry) { &fresh } else { selection };
        let job = Job { objects: &parsed.objects, id, registry, known, options: &options, read_sample };
        let catalog = discover(&job, &Declared::new()).await;
        let mut planned = job.compile_from(&catalog, &Declared::new(), &mut unreachable).await;
        if let Ok(inferred) = &planned
            && parsed.objects.types_follow_target(id)
        {
            let declared = target_types::find(&parsed.objects, &inferred.plan, &catalog).await?;
            // A step may need the inferred type, as when it adds to a number that the table stores as text.
            if !declared.is_empty()
                && let Ok(followed) = job.compile(&declared, &mut unreachable).await
            {
                planned = Ok(followed);
            }
        }
        match planned {
            Ok(c) => {
                warnings.extend(c.warnings.iter().cloned());
                compiled.push(c);
            }
            Err(mut found) => {
                // Offline, a missing schema may be in a cluster.
                found.retain(|one| selection.look_outside || one.code != codes::UNKNOWN_SCHEMA);
                let (found, also) = split(found);
                errors.extend(found);
                warnings.extend(also);
            }
        }
    }
    if errors.is_empty() {
        warnings.extend(parsed.objects.unused());
        return Ok(Loaded { compiled, warnings, objects: parsed.objects });
    }
    errors.sort_by(|a, b| (&a.file, a.line, a.column).cmp(&(&b.file, b.line, b.column)));
    errors
        .dedup_by(|a, b| (&a.file, a.line, a.column, &a.message) == (&b.file, b.line, b.column, &b.message));
    let away = errors.iter().all(|e| unreachable.contains(&e.code));
    errors.extend(warnings);
    Err(if away { Failure::Unreachable(errors) } else { Failure::Diagnostics(errors) })
}

/// Compiles a running pipeline again, after its plan has become outdated.
///
/// # Errors
/// The mistakes that its manifest has now.
pub async fn recompile(
    objects: &Objects,
    id: &PipelineId,
    known: &Selection,
    registry: &Registry,
) -> Result<Plan, Vec<Diagnostic>> {
    let options = &Options { default_parallelism: known.parallelism.max(1), ..Options::default() };
    Ok(Job { objects, id, registry, known, options, read_sample: None }
        .compile(&Declared::new(), &mut Vec::new())
        .await?
        .plan)
}

/// Compiles the pipelines of one request.
struct Compiler<'a> {
    registry: &'a Registry,
    selection: &'a Selection,
    options: &'a Options,
    read_sample: Option<ReadSample>,
}

#[async_trait]
impl Trials for Compiler<'_> {
    async fn plan(&self, objects: &Objects, id: &PipelineId, catalog: &mut Option<Catalog>) -> Option<Plan> {
        let Self { registry, selection: known, options, read_sample } = *self;
        let job = Job { objects, id, registry, known, options, read_sample };
        if catalog.is_none() {
            *catalog = Some(discover(&job, &Declared::new()).await);
        }
        let compiled = job.compile_from(catalog.as_ref()?, &Declared::new(), &mut Vec::new()).await;
        Some(compiled.ok()?.plan)
    }
}

/// One pipeline to compile.
struct Job<'a> {
    objects: &'a Objects,
    id: &'a PipelineId,
    registry: &'a Registry,
    known: &'a Selection,
    options: &'a Options,
    read_sample: Option<ReadSample>,
}

impl Job<'_> {
    /// Adds the codes of the systems that do not answer to `unreachable`.
    async fn compile(
        &self,
        declared: &Declared,
        unreachable: &mut Vec<&'static str>,
    ) -> Result<Compiled, Vec<Diagnostic>> {
        self.compile_from(&discover(self, declared).await, declared, unreachable).await
    }

    /// The same, with the catalog that was discovered with these declarations.
    async fn compile_from(
        &self,
        catalog: &Catalog,
        declared: &Declared,
        unreachable: &mut Vec<&'static str>,
    ) -> Result<Compiled, Vec<Diagnostic>> {
        let (as_text, mut numbers) = (self.plan(catalog, unreachable).await, plain_numbers::columns(catalog));
        if as_text.is_ok() || numbers.is_empty() {
            return as_text;
        }
        // Each of them stays text unless the pipeline needs it as a number.
        let all = self.with_numbers(declared, &numbers).await?.plan;
        let is_read = |(source, column): &Column| {
            all.sources().any(|(_, of)| {
                of.name == *source
                    && (of.projection.contains(column)
                        || of.predicate.all.iter().any(|test| test.column() == column))
            })
        };
        for at in (0..numbers.len()).rev() {
            let fewer = [&numbers[..at], &numbers[at + 1..]].concat();
            if !is_read(&numbers[at]) || self.with_numbers(declared, &fewer).await.is_ok() {
                numbers = fewer;
            }
        }
        self.with_numbers(declared, &numbers).await
    }

    async fn with_numbers(
        &self,
        declared: &Declared,
        numbers: &[Column],
    ) -> Result<Compiled, Vec<Diagnostic>> {
        let declared = declared.clone().into_iter().chain(plain_numbers::declared(numbers)).collect();
        let mut compiled = self.plan(&discover(self, &declared).await, &mut Vec::new()).await?;
        compiled.notes.extend(numbers.iter().map(|(source, column)| format!("{source}: `{column}` is used as a number, and read as a decimal; `schema` can give it other digits")));
        Ok(compiled)
    }

    async fn plan(
        &self,
        catalog: &Catalog,
        unreachable: &mut Vec<&'static str>,
    ) -> Result<Compiled, Vec<Diagnostic>> {
        let answers = ask(self, catalog).await;
        let failures = catalog.failures.values();
        let failures = failures.chain(answers.transforms.values().filter_map(|answer| answer.as_ref().err()));
        let failures = failures.chain(answers.sinks.values().filter_map(|answer| answer.as_ref().err()));
        unreachable.extend(failures.filter(|e| e.kind() == Kind::Unavailable).map(Error::code));
        conveyor_planner::compile_with(self.objects, self.id, catalog, &answers, self.options)
    }
}

/// Fails if a selected pipeline is disabled, for callers that need a plan of each.
pub fn refuse_disabled(loaded: &Loaded) -> Result<(), Failure> {
    let refuse = |warning: Diagnostic| Diagnostic {
        severity: Severity::Error,
        message: "a pipeline with `enabled: false` has no plan".to_owned(),
        ..warning
    };
    let errors: Vec<_> = loaded.skipped().into_iter().map(refuse).collect();
    if errors.is_empty() { Ok(()) } else { Err(Failure::Diagnostics(errors)) }
}

fn split(diagnostics: Vec<Diagnostic>) -> (Vec<Diagnostic>, Vec<Diagnostic>) {
    diagnostics.into_iter().partition(|d| d.severity == Severity::Error)
}

/// The selected pipelines. Unless the manifests are `clean`, finding none is no error.
pub fn choose(objects: &Objects, selection: &Selection, clean: bool) -> Result<Vec<PipelineId>> {
    let all = objects.pipelines();
    let Some(name) = &selection.pipeline else {
        if all.is_empty() && clean {
            return Err(Error::bad_input(
                codes::NO_PIPELINE,
                "the manifests contain no object of kind Pipeline",
            )
            .help("give the file or folder that contains it with -f"));
        }
        let Some(namespace) = &selection.namespace else { return Ok(all) };
        let of: Vec<_> = all.iter().filter(|id| id.namespace == *namespace).cloned().collect();
        if of.is_empty() && clean {
            return Err(unknown(&format!("no pipeline of namespace {namespace}"), &all));
        }
        return Ok(of);
    };
    let wanted =
        objects.instance(&PipelineId::new(selection.namespace.as_deref().unwrap_or(NAMESPACE), name));
    if all.contains(&wanted) {
        return Ok(vec![wanted]);
    }
    if !clean {
        // The pipeline may be in the part that does not parse, so report only that.
        return Ok(Vec::new());
    }
    Err(unknown(&format!("no pipeline {wanted}"), &all))
}

fn unknown(what: &str, all: &[PipelineId]) -> Error {
    let names: Vec<_> = all.iter().map(PipelineId::to_string).collect();
    Error::bad_input(codes::UNKNOWN_PIPELINE, format!("the manifests contain {what}"))
        .help(format!("they contain: {}", names.join(", ")))
}

/// Discovers one pipeline's schemas. Failures are kept for the planner to report at the object's location.
async fn discover(job: &Job<'_>, declared: &Declared) -> Catalog {
    let Job { objects, id, registry, known: selection, .. } = *job;
    let mut catalog = Catalog { registry: registry.clone(), ..Catalog::default() };
    // Without its sources' columns, a disabled pipeline is checked offline and gets no plan.
    if !selection.look_outside || objects.is_disabled(id) {
        return catalog;
    }
    let wanted = objects.discoveries(id);
    for (connector, mut request) in wanted.sources {
        let Some(source) = registry.sources.get(connector.as_str()) else { continue };
        let name = request.name.to_string();
        request.declared.extend(declared.get(&name).into_iter().flatten().cloned());
        let mut examined = match selection.restore.get(id) {
            Some(restore) => source.examine(&request, restore).await,
            None => source.examine(&request, &Positions::new()).await,
        };
        // Input that was read and then removed is no mistake: the source keeps its columns.
        if examined.as_ref().is_err_and(|error| error.code() == codes::NO_FILES)
            && let Some(plan) = selection.kept.get(id).or(selection.ended.get(id))
            && let Some(request) = conveyor_planner::without_input(plan, source.as_ref(), &request)
        {
            examined = source.examine(&request, &Positions::new()).await;
        }
        match examined {
            Ok(mut found) => {
                if let Some(plan) = selection.kept.get(id) {
                    conveyor_planner::keep(plan, source.as_ref(), &request, &mut found);
                } else if let Some(plan) = selection.ended.get(id) {
                    conveyor_planner::keep_order(plan, source.as_ref(), &request, &mut found);
                }
                catalog.sources.insert(name.clone(), found.discovered);
                catalog.settings.insert(name.clone(), found.config);
                catalog.warnings.insert(name, found.warnings);
            }
            Err(error) => drop(catalog.failures.insert(request.name.to_string(), error)),
        }
    }
    for (connector, request) in wanted.lookups {
        let Some(lookup) = registry.lookups.get(connector.as_str()) else { continue };
        match lookup.examine(&request).await {
            Ok((schema, warnings)) => {
                catalog.lookups.insert(request.name.to_string(), schema);
                catalog.warnings.insert(Catalog::lookup_key(&request.name), warnings);
            }
            Err(error) => drop(catalog.failures.insert(request.name.to_string(), error)),
        }
    }
    catalog
}

/// Asks a pipeline's services, each as soon as the columns that reach it are known. None is asked if no source was discovered.
async fn ask(job: &Job<'_>, catalog: &Catalog) -> Answers {
    let Job { objects, id, known, read_sample: read, .. } = *job;
    let earlier = known.kept.get(id).or(known.ended.get(id));
    let mut answers = Answers::default();
    loop {
        let open = conveyor_planner::questions(objects, id, catalog, &answers);
        if open.is_empty() {
            return answers;
        }
        for question in open {
            match question {
                Question::Transform(connector, request) => {
                    let transform =
                        catalog.registry.transform(&connector).expect("parsed with this registry");
                    let sample =
                        Sample { read, objects, id, catalog, answers: &answers, request: &request, earlier };
                    let answer = transform.describe_with(&request, &sample).await;
                    answers.transforms.insert(request.name.to_string(), answer);
                }
                Question::Sink(connector, request) => {
                    let answer = catalog.registry.sinks[connector.as_str()].describe(&request).await;
                    answers.sinks.insert(request.name.to_string(), answer);
                }
            }
        }
    }
}
