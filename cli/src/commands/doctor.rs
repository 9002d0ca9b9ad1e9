//! `doctor`: checks whether pipelines could run from here, by their manifests and the systems that they use.

use conveyor_model::connector::Registry;

use crate::args::{DoctorArgs, Format};
use crate::manifests::{self, Failure};
use crate::{output, probes};

/// Tries all connections of the manifests. Nothing is left behind.
pub(super) async fn run(args: &DoctorArgs, registry: &Registry) -> Result<(), Failure> {
    let loaded = manifests::load(&args.files, registry, true).await?;
    manifests::show_warnings(&loaded.skipped());
    let tried = probes::try_all(&loaded, registry).await;
    match args.output {
        Format::Text => probes::show(&tried)?,
        format => output::documents(tried.iter().map(probes::document).collect(), format)?,
    }
    probes::conclude(tried)
}
