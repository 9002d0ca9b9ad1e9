//! The parameters of parsed objects: instances of jobs, and the values that Tests give.

use std::collections::BTreeSet;

use conveyor_model::connector::Registry;
use conveyor_model::{PipelineId, instance};

use super::{Objects, Parsed, read_objects};
use crate::codes;
use crate::diagnostic::{At, Diagnostics, Document};
use crate::manifest::params::VALUES;
use crate::manifest::resource::{kind, take};
use crate::parameters::{
    Bound, Instance, child, first_reference, has_params, id_of, in_spec, is_test, is_values, unknown,
};
use crate::yaml::{Node, read_roots};

impl Objects {
    /// The jobs that have parameters that identify an instance.
    pub fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.bound.iter().filter_map(|bound| bound.instance.as_ref()).filter(|one| !one.values.is_empty())
    }

    /// The pipeline that a name in the manifests stands for: for a job with values, its instance. A client
    /// that does not know the existing instances gives the usual name of that one.
    pub fn instance(&self, written: &PipelineId) -> PipelineId {
        let is_usual = |one: &Instance| one.id(&one.given) == *written;
        let bound = self
            .bound
            .iter()
            .find(|bound| bound.written == *written || bound.instance.as_ref().is_some_and(is_usual));
        bound.and_then(|bound| bound.id.as_ref()).unwrap_or(written).clone()
    }

    /// Whether a parameter occurs in a source or a condition, so that other values give other rows.
    pub fn selects_by_params(&self, id: &PipelineId) -> bool {
        self.bound_of(id).is_some_and(|bound| bound.selects_rows)
    }

    /// Whether `id` has parameters, and `other` is another instance of the same job.
    pub fn are_instances(&self, id: &PipelineId, other: &PipelineId) -> bool {
        let job = id.name.split_once("--").map_or(id.name.as_str(), |(job, _)| job);
        let is_related = other.name == job || instance::is_of(job, &other.name);
        is_related && id != other && id.namespace == other.namespace && self.bound_of(id).is_some()
    }

    /// See [`PlanFacts::parameters`](conveyor_model::facts::PlanFacts::parameters).
    pub(crate) fn hash_of_values(&self, id: &PipelineId) -> Option<u64> {
        self.bound_of(id)?.hash_of_values
    }

    pub(crate) fn values_place(&self, id: &PipelineId) -> Option<&At> {
        self.bound_of(id)?.values.as_ref()
    }

    fn bound_of(&self, id: &PipelineId) -> Option<&Bound> {
        self.bound.iter().find(|bound| bound.id.as_ref() == Some(id))
    }
}

impl Parsed {
    /// Removes the errors about missing values of pipelines that are not `selected`.
    pub fn require_values_of(&mut self, selected: impl Fn(&PipelineId) -> bool) {
        let others = self.objects.bound.iter().filter(|bound| !selected(&bound.written));
        for at in others.flat_map(|bound| &bound.missing) {
            let place = (codes::MISSING_PARAM, &self.objects.files.0[at.file].name, at.line);
            self.diagnostics.retain(|found| (found.code, &found.file, found.line) != place);
        }
    }
}

/// Refuses references in the objects that a pipeline with parameters uses: they would be taken literally.
pub(crate) fn check_objects(roots: &[Node], objects: &Objects, diags: &mut Diagnostics) {
    let pipelines = objects.bound.iter().filter_map(|bound| bound.id.as_ref());
    for used in pipelines.flat_map(|id| objects.used(id)).collect::<BTreeSet<_>>() {
        let id = PipelineId::new(&used.namespace, &used.name);
        let root = roots.iter().find(|root| kind(root).ends_with(used.kind) && id_of(root) == id);
        if let Some(at) = root.and_then(|root| first_reference(root.get("spec")?)) {
            let message =
                format!("a {} can be shared by pipelines, so it cannot use their parameters", used.kind);
            diags.error_help(codes::MISPLACED_PARAM, at, message, "write it inside the pipeline".to_owned());
        }
    }
}

/// Like [`parse`](crate::parse), for running Tests. The first result has all that does not depend on parameters; each further one has
/// one Test, and its pipeline with that Test's values.
pub fn parse_tests(documents: &[Document], registry: &Registry) -> Vec<Parsed> {
    let (roots, mut diags) = read_roots(documents, registry);
    let with_params: BTreeSet<PipelineId> = roots.iter().filter(|root| has_params(root)).map(id_of).collect();
    let (own, common): (Vec<_>, Vec<_>) = roots.into_iter().partition(|root| {
        has_params(root) || (is_test(root) || is_values(root)) && with_params.contains(&id_of(root))
    });
    for values in common.iter().filter(|root| is_test(root)).filter_map(|test| in_spec(test, VALUES.name)) {
        values.entries().iter().for_each(|entry| unknown(&entry.key, &entry.at, [].iter(), &mut diags));
    }
    let files = diags.files().clone();
    let mut all = vec![read_objects(common.clone(), None, diags, registry, false)];
    for test in own.iter().filter(|root| is_test(root)) {
        let needed = common.iter().chain(own.iter().filter(|root| id_of(root) == id_of(test)));
        let mut bare = test.clone();
        if let Some(spec) = child(&mut bare, "spec") {
            take(spec, |key| key == VALUES.name);
        }
        let roots = needed.filter(|root| !is_test(root)).cloned().chain([bare]).collect();
        let mut parsed = read_objects(roots, Some(test), Diagnostics::new(files.clone()), registry, false);
        if parsed.has_errors() {
            parsed.objects.tests.clear();
        }
        all.push(parsed);
    }
    all
}
