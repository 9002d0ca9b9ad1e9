//! `api`: prints a raw REST API response.

use crate::args::ApiArgs;
use crate::manifests::Failure;
use crate::output;

/// Prints the response for a path.
pub(super) async fn run(args: &ApiArgs) -> Result<(), Failure> {
    output::json(&super::client(&args.cluster)?.get(&args.path).await?)?;
    Ok(())
}
