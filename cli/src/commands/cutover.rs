//! `cutover`: prepares the destinations of pipelines for an application that will write to them.

use std::collections::BTreeSet;

use conveyor_model::Error;
use conveyor_model::connector::Registry;
use conveyor_model::hash::fnv1a;

use super::verify::compare::Strictness;
use super::verify::{self, Replica};
use crate::args::CutoverArgs;
use crate::manifests::{self, Failure};
use crate::{codes, output, probes};

/// Verifies all copies. Then asks each sink in turn, and prints what it did.
pub(super) async fn run(args: &CutoverArgs, registry: &Registry) -> Result<(), Failure> {
    let loaded = manifests::load(&args.files, registry, true).await?;
    manifests::show_warnings(&loaded.skipped());
    let replicas =
        if args.no_verify { Vec::new() } else { verify::replicas(&loaded, registry, false).await? };
    let mut digests = Vec::new();
    for replica in &replicas {
        digests.push(check(replica, args).await?);
    }
    for plan in loaded.compiled.iter().map(|compiled| &compiled.plan) {
        let sources = loaded.objects.discoveries(&plan.pipeline).sources.into_iter();
        let sources: Vec<_> = sources.map(|(connector, request)| (connector, request.config)).collect();
        for (connector, request) in probes::sink_requests(plan) {
            let sink = registry.sinks.get(connector).ok_or_else(|| {
                let message = format!("this process has no sink connector {connector}");
                Error::bad_input(codes::CONNECTOR_MISSING, message)
            })?;
            let done = sink.prepare_cutover(&request, &sources).await;
            let done = done.map_err(|error| error.at(&*request.name).in_pipeline(&plan.pipeline))?;
            let note = if done.is_empty() { ": nothing to do" } else { "" };
            output::line(&format!("{}, sink {}{note}", plan.pipeline, request.name))?;
            done.iter().try_for_each(|line| output::line(&format!("  {line}")))?;
        }
    }
    for (replica, digest) in replicas.iter().zip(digests) {
        replica.sink.cutover_digest(&replica.request, Some(&digest)).await?;
    }
    Ok(())
}

/// Fails unless the copy is equal, or was when the source had its current content. Returns a digest of that content.
async fn check(replica: &Replica<'_>, args: &CutoverArgs) -> Result<String, Error> {
    let strictness = if args.ignore_definitions { Strictness::Rows } else { Strictness::Properties };
    let reports = replica.compare(strictness, 20).await?;
    let digest = fnv1a(reports.iter().map(|report| format!("{:016x}", report.digest)).collect::<String>());
    let (digest, differing) =
        (format!("{digest:016x}"), reports.iter().filter(|report| !report.equal).count());
    if differing > 0 && replica.sink.cutover_digest(&replica.request, None).await?.as_ref() == Some(&digest) {
        output::line(&format!("{replica}: only the copy has changed since its cutover"))?;
        return Ok(digest);
    }
    verify::show(replica, &reports, usize::MAX)?;
    if differing == 0 {
        return Ok(digest);
    }
    let statements = BTreeSet::from_iter(
        reports.iter().filter(|report| !report.definitions.is_empty()).flat_map(|report| &report.statements),
    );
    let mut help = verify::REPAIR.to_owned();
    if !statements.is_empty() {
        output::line("-- These statements give the copy the definitions of the source:\nBEGIN;")?;
        statements.iter().try_for_each(|(_, statement)| output::line(&format!("{statement};")))?;
        output::line("COMMIT;")?;
        help = format!(
            "review the statements above, run them in the copy's database, and repeat this command. If rows differ, {help}"
        );
    }
    Err(verify::differs(differing).in_pipeline(&replica.request.pipeline).help(format!(
        "{help}. Take large objects from `pg_dump --data-only --blobs --exclude-table='*.*'`. `--ignore-definitions` accepts \
         those and the definitions as they are, and `--no-verify` any difference")))
}
