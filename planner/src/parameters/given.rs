//! Values that come from outside a pipeline: from flags, files, requests and Tests.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::PipelineId;
use conveyor_model::connector::Registry;
use serde_json::Value as Json;

use super::instances::NAMED_BY;
use super::{KIND, declared, entries, has_params, id_of, last_values, unknown};
use crate::diagnostic::Diagnostic;
use crate::diagnostic::Document;
use crate::manifest::tables::API_VERSION;
use crate::yaml::Node;
use crate::yaml::read_roots;

/// A mapping of names to values, as [`bind`] takes it. `name` is shown in diagnostics.
pub fn values_document(name: &str, values: &BTreeMap<String, Json>) -> Document {
    let lines = values.iter().map(|(name, value)| format!("{}: {value}", Json::from(name.as_str())));
    Document { name: name.to_owned(), text: lines.collect::<Vec<_>>().join("\n") }
}

/// Adds a document of the kind Values for each pipeline that declares one of the `given` names, so that the manifests carry their
/// values wherever they are sent or stored. Each of `given` is a mapping, and later ones override earlier ones.
///
/// # Errors
/// Values of the wrong type, and names that no pipeline declares.
pub fn bind(
    documents: &mut Vec<Document>,
    given: &[Document],
    registry: &Registry,
) -> Result<(), Vec<Diagnostic>> {
    if given.is_empty() {
        return Ok(());
    }
    let (roots, mut diags) = read_roots(&[&documents[..], given].concat(), registry);
    if diags.errors() > 0 {
        return Err(diags.finish());
    }
    let (roots, given): (Vec<_>, Vec<_>) = roots.into_iter().partition(|root| root.at.file < documents.len());
    let given: BTreeMap<_, _> =
        given.iter().flat_map(|root| entries(root, &mut diags)).map(|e| (&e.key, e)).collect();
    let (mut known, mut texts) = (BTreeSet::new(), Vec::new());
    for root in roots.iter().filter(|root| has_params(root)) {
        let (id, params) = (id_of(root), declared(root, registry, &mut diags));
        // The new document replaces this one.
        let mut values = earlier_values(&roots, &id);
        for (name, param) in params {
            if let Some(entry) = given.get(&name) {
                values.insert(name.clone(), param.of.read(&name, &entry.node, &mut diags).into());
            }
            known.insert(name);
        }
        if !values.is_empty() {
            texts.push(values_text(&id, &values));
        }
    }
    for entry in given.values().filter(|entry| !known.contains(&entry.key)) {
        unknown(&entry.key, &entry.at, known.iter(), &mut diags);
    }
    if diags.errors() > 0 {
        return Err(diags.finish());
    }
    documents.push(Document { name: "the given values".to_owned(), text: texts.join("---\n") });
    Ok(())
}

/// The values in a pipeline's last document of the kind Values.
pub(super) fn earlier_values(roots: &[Node], id: &PipelineId) -> BTreeMap<String, Json> {
    let entries = last_values(roots, id).and_then(|root| root.get("spec")).map_or(&[][..], Node::entries);
    entries
        .iter()
        .filter(|e| e.key != NAMED_BY)
        .map(|e| (e.key.clone(), Json::from(e.node.scalar())))
        .collect()
}

/// A document of the kind Values.
pub(super) fn values_text(id: &PipelineId, values: &BTreeMap<String, Json>) -> String {
    let spec = values_document("", values).text.replace('\n', "\n  ");
    let metadata = format!("{{namespace: {}, name: {}}}", Json::from(&*id.namespace), Json::from(&*id.name));
    format!("apiVersion: {API_VERSION}\nkind: {KIND}\nmetadata: {metadata}\nspec:\n  {spec}\n")
}
