//! From `-f` to compiled plans: reads files, and compiles them as a router does.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};

use conveyor_api::client::{ManifestOrigin, Rejection};
use conveyor_api::objects::KINDS;
use conveyor_api::views::Finding;
use conveyor_compile::changed_defaults::EarlierRuns;
use conveyor_compile::manifests::{Selection, compile_with_samples};
use conveyor_compile::samples::ReadSample;
use conveyor_model::connector::Registry;
use conveyor_model::stored::ObjectKey;
use conveyor_model::{Error, Kind, PipelineId, Result};
use conveyor_planner::schemas::Draft;
use conveyor_planner::{Diagnostic, Document, ManifestText, Parsed, Severity, params};

pub(crate) use conveyor_compile::manifests::{Failure, Loaded};
pub(crate) use conveyor_control::node::Known;

use crate::args::{DataDir, Files, NAMESPACE};
use crate::codes;
use crate::machine::{self, Machine};
use crate::node::Node;
use crate::output::talk;

/// Maximum manifest file size in bytes. The planner has a lower limit for each document in it.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// Reads, discovers and compiles.
///
/// # Errors
/// All errors in all documents, or the first file that cannot be read.
pub(crate) async fn load(files: &Files, registry: &Registry, look_outside: bool) -> Result<Loaded, Failure> {
    load_on(files, registry, look_outside, Known::default()).await
}

/// Like [`load`], for pipelines that are being resumed.
pub(crate) async fn load_on(
    files: &Files,
    registry: &Registry,
    look_outside: bool,
    known: Known,
) -> Result<Loaded, Failure> {
    compile(&read_with_values(files, registry)?, files, registry, look_outside, known).await
}

/// Like [`load`], for the pipelines that a data directory continues, with its instances.
pub(crate) async fn load_in(
    data: &DataDir,
    files: &Files,
    registry: &Registry,
    is_reset: bool,
) -> Result<Loaded, Failure> {
    let mut documents = read_with_values(files, registry)?;
    let known = if is_reset { Known::default() } else { Node::continued(data, registry).await };
    let mut selection = selection(files, true, known)?;
    // Problems with the directory are reported when it is opened.
    if let Ok(Some(node)) = Node::view(data).await {
        conveyor_compile::instances::resolve(&mut documents, registry, node.log.as_ref(), &node.store)
            .await?;
        let objects = conveyor_planner::parse_partial(&documents, registry).objects;
        selection.earlier = EarlierRuns::read(&objects, node.log.as_ref(), &node.store, is_reset).await?;
    }
    compile_with_samples(Some(READ_SAMPLE), None, &documents, &selection, registry).await
}

/// Compiles documents in this process, for pipelines that a cluster runs.
pub(crate) async fn compile_for_cluster(
    client: &crate::cluster::Client,
    documents: &[Document],
    files: &Files,
    registry: &Registry,
    known: Known,
) -> Result<Loaded, Failure> {
    let mut selection = selection(files, true, known)?;
    for id in conveyor_planner::parse_partial(documents, registry).objects.pipelines() {
        // The command reports a pipeline that the cluster does not have, or that it cannot read.
        if selection.may_mean(&id)
            && let Ok(document) = client.plan(&id).await
            && let Ok(plan) = conveyor_store::plan_from_json(document.value.plan)
        {
            selection.earlier.add(id, plan);
        }
    }
    compile_with_samples(Some(READ_SAMPLE), None, documents, &selection, registry).await
}

/// Like [`load_on`], for documents that are already read.
pub(crate) async fn compile(
    documents: &[Document],
    files: &Files,
    registry: &Registry,
    look_outside: bool,
    known: Known,
) -> Result<Loaded, Failure> {
    compile_with_samples(
        Some(READ_SAMPLE),
        None,
        documents,
        &selection(files, look_outside, known)?,
        registry,
    )
    .await
}

/// Reads the rows on which functions are planned.
pub(crate) const READ_SAMPLE: ReadSample =
    |plan, registry| Box::pin(conveyor_sandbox::sample::first_rows(plan, registry));

pub(crate) fn selection(files: &Files, look_outside: bool, known: Known) -> Result<Selection> {
    let machine = Machine::here();
    machine::check_threads(&machine, machine.cores())?;
    Ok(Selection {
        pipeline: files.pipeline.clone(),
        namespace: files.namespace.clone(),
        parallelism: files.parallelism.unwrap_or_else(|| machine.parallelism()),
        look_outside,
        kept: known.plans,
        ended: known.ended,
        restore: known.positions,
        earlier: EarlierRuns::default(),
    })
}

/// Adds advice to the errors about missing objects, which a cluster may store. `advice` gets the kind in lower case.
pub(crate) fn explain_missing(mut failure: Failure, advice: impl Fn(&str) -> String) -> Failure {
    if let Failure::Diagnostics(all) | Failure::Unreachable(all) = &mut failure {
        for found in all {
            let kind = found.code.strip_prefix("unknown-");
            let kind = kind.filter(|kind| KINDS.iter().any(|known| known.eq_ignore_ascii_case(kind)));
            if let Some((kind, help)) = kind.zip(found.help.as_mut()) {
                *help = format!("{help} ({})", advice(kind));
            }
        }
    }
    failure
}

/// Manifests as sent to a cluster: one text, with a map back to the source files.
#[derive(Debug)]
pub(crate) struct Bundle {
    /// All documents.
    pub text: String,
    /// For each part: the file name, and its first line in the text and in the file, both from 1.
    parts: Vec<(String, usize, usize)>,
}

impl Bundle {
    /// The document separator.
    const BETWEEN: &str = "\n---\n";

    /// Concatenates all parts.
    pub(crate) fn of<'a>(all: impl IntoIterator<Item = &'a ManifestText>) -> Self {
        let (mut text, mut parts) = (String::new(), Vec::new());
        for part in all {
            if !parts.is_empty() {
                text.push_str(Self::BETWEEN);
            }
            parts.push((part.name.clone(), text.matches('\n').count() + 1, part.line));
            text.push_str(&part.text);
        }
        Self { text, parts }
    }

    /// Maps a router's finding back to its location in the source file.
    pub(crate) fn diagnostic(&self, found: Finding) -> Diagnostic {
        let line = usize::try_from(found.line).unwrap_or(usize::MAX);
        // Line 0 is in none of the files.
        let part = self.parts.iter().rev().find(|(_, first, _)| *first <= line);
        let (file, first, there) =
            part.map_or(("the cluster", 1, 0), |(name, first, there)| (name.as_str(), *first, *there));
        Diagnostic {
            severity: if found.severity == "warning" { Severity::Warning } else { Severity::Error },
            code: Error::reported(Kind::BadInput, &found.code, "").code(),
            message: found.message,
            file: file.to_owned(),
            line: line.saturating_sub(first) + there,
            column: usize::try_from(found.column).unwrap_or(usize::MAX),
            length: usize::try_from(found.length).unwrap_or(1),
            path: found.path,
            snippet: found.snippet,
            help: found.help,
        }
    }

    /// The warnings in a router's response, minus those that the user already knows.
    pub(crate) fn relevant_warnings(&self, found: &[Finding]) -> Vec<Diagnostic> {
        let here = std::env::current_dir().unwrap_or_default();
        // The outcome says that a pipeline waits.
        let new = |one: &&Finding| {
            one.code != codes::PIPELINE_WAITS
                && !conveyor_compile::folders::is_known_in(&here, &one.code, &one.message)
        };
        found.iter().filter(new).map(|one| self.diagnostic(one.clone())).collect()
    }
}

impl ManifestOrigin for Bundle {
    type Error = Failure;

    fn locate(&self, Rejection { error, findings }: Rejection) -> Failure {
        let found: Vec<_> = findings.into_iter().map(|one| self.diagnostic(one)).collect();
        match error.kind() {
            _ if found.is_empty() => Failure::Error(error),
            Kind::Unavailable => Failure::Unreachable(found),
            _ => Failure::Diagnostics(found),
        }
    }
}

/// Shows warnings on standard error, each once.
pub(crate) fn show_warnings(all: &[Diagnostic]) {
    let texts: BTreeSet<String> = all.iter().map(ToString::to_string).collect();
    texts.iter().for_each(|text| talk(format_args!("{text}\n")));
}

/// Manifests that passed all checks that need no access to their sources.
#[derive(Debug)]
pub(crate) struct Checked {
    /// The selected pipelines, each with the documents that it needs.
    pub pipelines: BTreeMap<PipelineId, Vec<ManifestText>>,
    /// Warnings about objects that no pipeline needs.
    pub unused: Vec<Diagnostic>,
}

/// The documents of the kind Schema.
pub(crate) fn schemas(files: &[PathBuf], registry: &Registry) -> Result<Vec<Draft>, Failure> {
    let mut parsed = conveyor_planner::parse_partial(&read_documents(files)?, registry);
    parsed.require_values_of(|_| false);
    if parsed.has_errors() {
        Err(Failure::Diagnostics(parsed.diagnostics))
    } else {
        Ok(parsed.objects.schemas())
    }
}

/// The kind of named schemas, which belong to no namespace.
const SCHEMA: &str = "Schema";

/// The Sources, Transforms, Lookups, Sinks and Schemas of manifests.
pub(crate) type ObjectTexts = BTreeMap<ObjectKey, ManifestText>;

/// Reads and checks manifests that are to be sent to a cluster. Also returns their objects, unless a pipeline is selected by name.
pub(crate) fn with_objects(files: &Files, registry: &Registry) -> Result<(Checked, ObjectTexts), Failure> {
    objects_of(&read_with_values(files, registry)?, files, registry)
}

/// Like [`with_objects`], for documents that are already read.
pub(crate) fn objects_of(
    documents: &[Document],
    files: &Files,
    registry: &Registry,
) -> Result<(Checked, ObjectTexts), Failure> {
    let mut parsed = conveyor_planner::parse_partial(documents, registry);
    let selection = Selection {
        pipeline: files.pipeline.clone(),
        namespace: files.namespace.clone(),
        ..Selection::default()
    };
    parsed.require_values_of(|id| selection.may_mean(id));
    let (checked, mut objects) = check_with_objects(&parsed)?;
    let namespace = files.namespace.as_deref().or(files.pipeline.as_ref().map(|_| NAMESPACE));
    let within = |other: &str| namespace.is_none_or(|namespace| namespace == other);
    let meant = |id: &PipelineId| {
        let is_it = |name: &String| parsed.objects.instance(&PipelineId::new(&id.namespace, name)) == *id;
        files.pipeline.as_ref().is_none_or(is_it) && within(&id.namespace)
    };
    objects.retain(|key, _| files.pipeline.is_none() && (key.kind == SCHEMA || within(&key.namespace)));
    let only_objects = checked.pipelines.is_empty() && !objects.is_empty();
    let pipelines: BTreeMap<_, _> = checked.pipelines.into_iter().filter(|(id, _)| meant(id)).collect();
    if pipelines.is_empty() && !only_objects {
        return Err(no_pipeline());
    }
    Ok((Checked { pipelines, ..checked }, objects))
}

fn no_pipeline() -> Failure {
    Error::bad_input(codes::NO_PIPELINE, "the manifests contain no such pipeline")
        .help("give the file or folder that contains it with -f")
        .into()
}

/// Checks documents that are already loaded, with all their pipelines. These may name objects that the cluster stores.
///
/// # Errors
/// All errors in all documents.
pub(crate) fn check(documents: &[Document], registry: &Registry) -> Result<Checked, Failure> {
    Ok(check_with_objects(&conveyor_planner::parse_partial(documents, registry))?.0)
}

fn check_with_objects(parsed: &Parsed) -> Result<(Checked, ObjectTexts), Failure> {
    let mistakes: Vec<_> =
        parsed.diagnostics.iter().filter(|d| d.severity == Severity::Error).cloned().collect();
    if !mistakes.is_empty() {
        return Err(Failure::Diagnostics(mistakes));
    }
    let (texts, mut pipelines) = (parsed.objects.texts(), parsed.objects.parts());
    // Any schema may be named by a stored object that a pipeline uses.
    for (_, schema) in texts.iter().filter(|(id, _)| id.kind == SCHEMA) {
        for parts in pipelines.values_mut().filter(|parts| !parts.contains(schema)) {
            parts.push(schema.clone());
        }
    }
    let objects = texts.into_iter().filter(|(id, _)| id.kind == SCHEMA || KINDS.contains(&id.kind));
    let objects = objects.map(|(id, text)| (ObjectKey::new(id.kind, id.namespace, id.name), text)).collect();
    Ok((Checked { pipelines, unused: parsed.objects.unused() }, objects))
}

/// Reads the manifests, and adds the values of `--values` and `--set`.
pub(crate) fn read_with_values(files: &Files, registry: &Registry) -> Result<Vec<Document>, Failure> {
    let mut documents = read_documents(&files.all())?;
    let mut given = read_documents(&files.values.value_files)
        .map_err(|error| error.help("give a YAML or JSON file in UTF-8 with --values"))?;
    // JSON may write a character as two escapes, which YAML does not read.
    for file in given.iter_mut().filter(|file| file.text.to_ascii_lowercase().contains("\\ud")) {
        if let Ok(values) = serde_json::from_str(&file.text) {
            *file = params::values_document(&file.name, &values);
        }
    }
    let set: BTreeMap<_, _> =
        files.values.set.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
    given.extend((!set.is_empty()).then(|| params::values_document("--set", &set)));
    params::bind(&mut documents, &given, registry).map_err(Failure::Diagnostics)?;
    Ok(documents)
}

/// Reads all documents that `-f` names. Folders give their `.yaml` and `.yml` files, in order, with subfolders.
pub(crate) fn read_documents(files: &[PathBuf]) -> Result<Vec<Document>> {
    let mut documents = Vec::new();
    for file in files {
        if file.as_os_str() == "-" {
            documents.push(read(std::io::stdin().lock(), "-")?);
        } else if file.is_dir() {
            let before = documents.len();
            read_folder(file, &mut documents)?;
            if documents.len() == before {
                return Err(Error::bad_input(
                    codes::NO_MANIFESTS,
                    "the folder contains no .yaml or .yml file",
                )
                .in_split(file.display())
                .help("give the manifest, or the folder that contains it, with -f"));
            }
        } else {
            documents.push(read_file(file)?);
        }
    }
    Ok(documents)
}

fn read_folder(folder: &Path, documents: &mut Vec<Document>) -> Result<()> {
    let unreadable = |e: std::io::Error| {
        Error::bad_input(codes::UNREADABLE_FOLDER, "a folder of manifests cannot be read")
            .in_split(folder.display())
            .because(e)
            .help("check its permissions, or give single manifests with -f")
    };
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(unreadable)? {
        entries.push(entry.map_err(unreadable)?.path());
    }
    entries.sort();
    for path in entries {
        let hidden = path.file_name().is_some_and(|n| n.to_string_lossy().starts_with('.'));
        if path.is_dir() && !hidden {
            read_folder(&path, documents)?;
        } else if path.extension().is_some_and(|e| e == "yaml" || e == "yml") {
            documents.push(read_file(&path)?);
        }
    }
    Ok(())
}

fn read_file(path: &Path) -> Result<Document> {
    let file = std::fs::File::open(path).map_err(|e| {
        Error::bad_input(codes::UNREADABLE_MANIFEST, "a manifest cannot be opened")
            .in_split(path.display())
            .because(e)
            .help("check the path given with -f")
    })?;
    read(file, &path.display().to_string())
}

fn read(reader: impl Read, name: &str) -> Result<Document> {
    let mut bytes = Vec::new();
    reader.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).map_err(|e| {
        Error::bad_input(codes::UNREADABLE_MANIFEST, "a manifest cannot be read").in_split(name).because(e)
    })?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(Error::bad_input(codes::MANIFEST_TOO_LARGE, "a manifest file is larger than 64 MiB")
            .in_split(name)
            .help("split it into several files"));
    }
    let text = String::from_utf8(from_utf16(&bytes).unwrap_or(bytes)).map_err(|e| {
        let at = e.utf8_error().valid_up_to();
        Error::bad_input(codes::MANIFEST_NOT_UTF8, "a manifest is not UTF-8 text")
            .in_split(name)
            .at_position(format!("byte {at}"))
            .help("save it as UTF-8")
    })?;
    Ok(Document { name: name.to_string(), text })
}

/// Decodes UTF-16 with a byte order mark, as PowerShell and some Windows editors save it.
fn from_utf16(bytes: &[u8]) -> Option<Vec<u8>> {
    let (mark, rest) = bytes.split_first_chunk::<2>()?;
    let unit: fn([u8; 2]) -> u16 = match mark {
        [0xFF, 0xFE] => u16::from_le_bytes,
        [0xFE, 0xFF] => u16::from_be_bytes,
        _ => return None,
    };
    let units = rest.as_chunks::<2>().0.iter().map(|pair| unit([pair[0], pair[1]]));
    char::decode_utf16(units).collect::<Result<String, _>>().ok().map(String::into_bytes)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;

    use super::*;

    #[test]
    fn only_a_missing_object_gets_advice_about_stored_ones() {
        let help = |code: &str, help: &str| {
            let found = serde_json::json!({"severity": "error", "code": code, "message": "m", "line": 1,
                "column": 1, "length": 1, "path": "p", "help": help});
            let found = Bundle::of(&[]).diagnostic(Finding::deserialize(found).expect("a finding"));
            match explain_missing(Failure::Diagnostics(vec![found]), |kind| format!("fetch the {kind}")) {
                Failure::Diagnostics(mut all) => all.remove(0).help.expect("help"),
                _ => panic!("another kind of failure"),
            }
        };
        assert_eq!(help("unknown-sink", "add a document"), "add a document (fetch the sink)");
        // A stored object may have a name that is close to one in the manifests.
        assert_eq!(help("unknown-sink", "did you mean `out`?"), "did you mean `out`? (fetch the sink)");
        assert_eq!(help("unknown-column", "add a document"), "add a document");
    }

    #[test]
    fn utf16_is_read_as_text() {
        for bytes in [&b"\xFF\xFEa\0\xE4\0"[..], b"\xFE\xFF\0a\0\xE4"] {
            assert_eq!(read(bytes, "x").expect("a document").text, "a\u{e4}");
        }
        assert!(read(&b"a\xE4"[..], "x").is_err());
    }

    #[test]
    fn an_error_in_a_stored_object_has_no_line() {
        let found = serde_json::json!({"severity": "error", "code": "unknown-column", "message": "m", "line": 0,
            "column": 2, "length": 1, "path": "", "snippet": "ab"});
        let shown =
            Bundle::of(&[] as &[ManifestText]).diagnostic(Finding::deserialize(found).expect("a finding"));
        assert_eq!(shown.to_string(), "error[unknown-column]: m\n --> the cluster\n  |\n  | ab\n  |  ^");
    }

    #[test]
    fn what_a_router_finds_is_shown_in_the_file_that_it_is_in() {
        let part = |name: &str, line, text: &str| ManifestText {
            name: name.to_owned(),
            line,
            text: text.to_owned(),
        };
        let bundle = Bundle::of(&[part("a.yaml", 1, "a: 1\nb: 2\n"), part("b.yaml", 7, "\nc: 3")]);
        let place = |line: &str| {
            let at = bundle.text.lines().position(|l| l == line).expect("a line") as u64 + 1;
            let found = serde_json::json!({"severity": "error", "code": "unknown-column", "message": "m", "line": at,
                "column": 1, "length": 1, "path": "p"});
            let shown = bundle.diagnostic(Finding::deserialize(found).expect("a finding"));
            (shown.file, shown.line, shown.code)
        };
        assert_eq!(place("b: 2"), ("a.yaml".to_owned(), 2, "unknown-column"));
        assert_eq!(place("c: 3"), ("b.yaml".to_owned(), 8, "unknown-column"));
    }
}
