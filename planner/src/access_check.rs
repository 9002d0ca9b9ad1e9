//! Checks the paths and secrets that manifests use against a policy.

use conveyor_model::Result;

use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::manifest::accesses::Access;
use crate::objects::{ObjectId, Objects};

impl Objects {
    /// An error at each access that `check` refuses, including those of objects that have other errors.
    pub fn check_accesses(&self, check: impl Fn(&ObjectId, &Access) -> Result<()>) -> Vec<Diagnostic> {
        let mut diags = Diagnostics::new(self.files.clone());
        for (object, at, access) in &self.accesses.all {
            if let Err(error) = check(object, access) {
                diags.error_help(error.code(), at, error.message(), error.help_text().map(str::to_owned));
            }
        }
        diags.finish()
    }
}
