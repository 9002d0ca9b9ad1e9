//! What a source holds at the start of a rebuild.

use crate::input_files::InputFiles;

/// The input of a source at one time.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct InputListing {
    /// See [`SourceConnector::input_version`](super::SourceConnector::input_version).
    pub version: Option<String>,
    /// Empty if the source does not read files.
    pub files: InputFiles,
}

impl InputListing {
    /// A listing with these fields.
    pub fn new(version: Option<String>, files: InputFiles) -> Self {
        Self { version, files }
    }
}
