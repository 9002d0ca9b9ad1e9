//! Asks a cluster which instances the values of jobs stand for. After a changed default, manifests alone do not say.

use conveyor_api::client::ManifestOrigin as _;
use conveyor_api::views::PlanBody;
use conveyor_model::connector::Registry;
use conveyor_planner::Document;

use crate::args::Files;
use crate::cluster::Client;
use crate::manifests::{self, Bundle, Failure};

/// Reads manifests, and makes them name the instances that the cluster would apply them to.
///
/// # Errors
/// Also if the cluster cannot plan a job that leaves a value to its default.
pub(super) async fn read(
    client: &Client,
    files: &Files,
    registry: &Registry,
) -> Result<Vec<Document>, Failure> {
    let mut documents = manifests::read_with_values(files, registry)?;
    let objects = conveyor_planner::parse_partial(&documents, registry).objects;
    let (selected, _) = manifests::objects_of(&documents, files, registry)?;
    for instance in objects.instances() {
        let Some(parts) = selected.pipelines.get(&instance.id(&instance.named_by)) else { continue };
        let manifest = Bundle::of(parts);
        let planned = match client.dry_run(&PlanBody { manifest: manifest.text.clone() }).await {
            Ok(planned) => planned,
            // A name with all values cannot be that of another instance.
            Err(_) if instance.named_by.len() == instance.values.len() => continue,
            Err(rejection) => return Err(manifest.locate(rejection)),
        };
        let name = planned.first().map(|one| &one.name);
        let named_by = instance.namings().into_iter().find(|names| Some(&instance.id(names).name) == name);
        if let Some(names) = named_by.filter(|names| *names != instance.named_by) {
            instance.rename(&names, &mut documents);
        }
    }
    Ok(documents)
}
