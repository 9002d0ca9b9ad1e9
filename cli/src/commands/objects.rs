//! `apply`, `plan`, `get`, `describe`, `history` and `delete` for the Sources, Transforms, Lookups and Sinks that a cluster stores.

use conveyor_api::client::{ChangeOptions, ManifestOrigin as _, Typed};
use conveyor_api::objects::{AppliedObject, KINDS, ObjectsBody};
use conveyor_api::open::AppliedObjects;
use conveyor_model::stored::ObjectKey;
use conveyor_model::{Error, Result, Watermark};
use conveyor_planner::is_name;

use crate::args::{Format, GetArgs, Global, OnePipelineArgs};
use crate::cluster::Client;
use crate::codes;
use crate::manifests::{Bundle, Failure};
use crate::output::{self, talk};

/// The object that `Source/name` or `Source/namespace/name` stands for. Namespaces are in lower case, so no pipeline is written so.
pub(super) fn key(word: &str, namespace: &str) -> Option<ObjectKey> {
    let (kind, rest) = word.split_once('/').filter(|(kind, _)| KINDS.contains(kind))?;
    let (namespace, name) = rest.split_once('/').unwrap_or((namespace, rest));
    (is_name(namespace) && is_name(name)).then(|| ObjectKey::new(kind, namespace, name))
}

/// Whether the cluster stores any of these objects.
pub(super) async fn any_is_stored(client: &Client, keys: &[ObjectKey]) -> Result<bool> {
    Ok(client.stored_objects().await?.iter().any(|object| keys.contains(&object.key())))
}

/// Applies the objects of a manifest.
pub(super) async fn apply(
    client: &Client,
    manifest: &Bundle,
    accept_state_loss: bool,
    options: ChangeOptions,
) -> Result<Typed<AppliedObjects>, Failure> {
    let body = ObjectsBody { manifest: manifest.text.clone(), accept_state_loss };
    client.apply_objects(&body, options).await.map_err(|rejection| match manifest.locate(rejection) {
        Failure::Error(error) => advise(error).into(),
        found => found,
    })
}

fn advise(error: Error) -> Error {
    match error.code() {
        codes::STATE_WOULD_BE_LOST => {
            error.help("nothing was changed; --accept-state-loss continues without that state")
        }
        _ => error,
    }
}

/// One line on what happened to an object.
pub(super) fn outcome(object: &AppliedObject, dry: bool) -> String {
    let (key, version) = (object.key(), object.version);
    match (version == object.from_version, dry) {
        (true, _) => format!("{key}: unchanged, version {version}"),
        (false, true) => format!("{key}: would get version {version} (nothing was changed)"),
        (false, false) => format!("{key}: version {version}"),
    }
}

/// `get objects`.
pub(super) async fn list(args: &GetArgs) -> Result<(), Failure> {
    let mut all = super::client(&args.cluster)?.stored_objects().await?;
    all.retain(|one| {
        let named = args.name().is_none_or(|name| name == one.name);
        named && args.namespace.as_ref().is_none_or(|namespace| *namespace == one.namespace)
    });
    if args.output != Format::Text {
        return Ok(output::documents(all.into_iter().map(|one| one.json).collect(), args.output)?);
    }
    let rows = all.iter().map(|one| {
        [one.key().to_string(), one.type_name.clone(), one.version.to_string(), one.used_by.join(", ")]
    });
    Ok(output::table(&["OBJECT", "TYPE", "VERSION", "USED BY"], rows)?)
}

/// `describe`, which shows the newest version, or `history`, which shows `all`. The text is YAML that can be applied.
pub(super) async fn show(args: &OnePipelineArgs, key: &ObjectKey, all: bool) -> Result<(), Failure> {
    let object = super::client(&args.cluster)?.stored_object(key).await?;
    if args.output != Format::Text {
        return Ok(output::documents(vec![object.json], args.output)?);
    }
    let users = if object.used_by.is_empty() { "no pipeline".to_owned() } else { object.used_by.join(", ") };
    output::line(&format!("# {key}, used by {users}"))?;
    for version in object.versions.iter().filter(|one| all || one.version == object.version) {
        output::line(&format!("--- # version {}, applied {}", version.version, Watermark(version.at_us)))?;
        version.manifest.lines().try_for_each(output::line)?;
    }
    Ok(())
}

/// Deletes an object.
pub(super) async fn delete(
    global: &Global,
    client: &Client,
    key: &ObjectKey,
    options: ChangeOptions,
) -> Result<(), Failure> {
    client.delete_object(key, options).await?;
    if !global.quiet {
        let done =
            if options.validate_only { "delete is possible, and nothing was changed" } else { "deleted" };
        talk(format_args!("{key}: {done}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_told_from_a_pipeline_and_a_path() {
        assert_eq!(key("Source/in", "a"), Some(ObjectKey::new("Source", "a", "in")));
        assert_eq!(key("Sink/b/out", "a"), Some(ObjectKey::new("Sink", "b", "out")));
        for other in ["source/in", "in", "Source/in.yaml", "Source/", "Pipeline/p"] {
            assert_eq!(key(other, "a"), None, "{other}");
        }
    }
}
