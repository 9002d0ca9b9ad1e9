//! Plans a pipeline for the columns of given rows.

use conveyor_model::PipelineId;
use conveyor_model::connector::Registry;
use conveyor_model::lookup::LookupConnector as _;
use conveyor_model::plan::Plan;
use conveyor_planner::{Answers, Catalog, Diagnostic, Document, Objects, Options, Question};
use serde_json::Value as Json;

use crate::input::Inputs;
use crate::{DUMMY_SECRET, Sandbox};

impl Sandbox {
    /// Plans the first pipeline of a manifest. `parallelism` applies where the manifest has none.
    ///
    /// # Errors
    /// All errors of the manifest.
    pub async fn plan(&self, manifest: &str, parallelism: u32) -> Result<Plan, Vec<Diagnostic>> {
        let document = Document { name: "-".to_owned(), text: manifest.to_owned() };
        let parsed = conveyor_planner::parse(&[document], &self.registry);
        match parsed.objects.pipelines().first() {
            Some(id) if !parsed.has_errors() => {
                compile(&parsed.objects, id, &self.inputs, &self.registry, parallelism).await
            }
            _ => Err(parsed.diagnostics),
        }
    }
}

/// Compiles a pipeline. Of its services, only those of transform steps are asked.
pub(crate) async fn compile(
    objects: &Objects,
    id: &PipelineId,
    inputs: &Inputs,
    registry: &Registry,
    parallelism: u32,
) -> Result<Plan, Vec<Diagnostic>> {
    let catalog = catalog(objects, id, inputs, registry).await;
    let mut answers = Answers::default();
    while let Some(question) = conveyor_planner::questions(objects, id, &catalog, &answers).pop() {
        match question {
            Question::Sink(_, request) => {
                drop(answers.sinks.insert(request.name.to_string(), Ok(request.config)))
            }
            Question::Transform(connector, mut request) => {
                replace_secrets(&mut request.config);
                let transform = registry.transform(&connector).expect("parsed with this registry");
                answers.transforms.insert(request.name.to_string(), transform.describe(&request).await);
            }
        }
    }
    let options = Options { default_parallelism: parallelism, ..Options::default() };
    Ok(conveyor_planner::compile_with(objects, id, &catalog, &answers, &options)?.plan)
}

async fn catalog(objects: &Objects, id: &PipelineId, inputs: &Inputs, registry: &Registry) -> Catalog {
    let mut catalog = Catalog { registry: registry.clone(), ..Catalog::default() };
    let wanted = objects.discoveries(id);
    for name in wanted.sources.iter().map(|(_, request)| request.name.to_string()) {
        match inputs.discover_source(&name) {
            Ok(found) => drop(catalog.sources.insert(name, found)),
            Err(error) => drop(catalog.failures.insert(name, error)),
        }
    }
    for (_, request) in wanted.lookups {
        match inputs.discover(&request).await {
            Ok(schema) => drop(catalog.lookups.insert(request.name.to_string(), schema)),
            Err(error) => drop(catalog.failures.insert(request.name.to_string(), error)),
        }
    }
    catalog
}

/// Replaces the secrets among the settings that a transform passes on to the user's code. All other values there are scalars.
fn replace_secrets(settings: &mut Json) {
    let own = settings.get_mut("config").and_then(Json::as_object_mut);
    for value in own.into_iter().flat_map(|own| own.values_mut()).filter(|value| value.is_object()) {
        *value = DUMMY_SECRET.into();
    }
}
