//! Options that name manifests, and give values to their parameters.

use std::path::PathBuf;

use clap::Args as ClapArgs;
use conveyor_model::Error;

use crate::codes;

/// Where manifests come from.
#[derive(Debug, Clone, Default, ClapArgs)]
pub(crate) struct Files {
    /// Another way to give a MANIFEST. May be repeated.
    #[arg(short = 'f', long = "file", value_name = "FILE|DIR|-")]
    pub files: Vec<PathBuf>,
    /// A manifest, a folder of manifests, a `.sql` script, or `-` for standard input.
    #[arg(value_name = "MANIFEST", required_unless_present = "files")]
    pub named: Vec<PathBuf>,
    /// Only the pipeline with this name.
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,
    /// Only pipelines in this namespace. With `--pipeline` it defaults to `default`.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Number of parallel subtasks for each part of a pipeline, unless the manifest sets it. Defaults to the number of processors.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256))]
    pub parallelism: Option<u32>,
    /// Values of parameters.
    #[command(flatten)]
    pub values: Values,
}

impl Files {
    /// All manifest paths, given with or without `-f`.
    pub(crate) fn all(&self) -> Vec<PathBuf> {
        self.files.iter().chain(&self.named).cloned().collect()
    }
}

/// Values of parameters.
#[derive(Debug, Clone, Default, ClapArgs)]
pub(crate) struct Values {
    /// Gives a parameter its value, overriding `--values`. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub set: Vec<(String, String)>,
    /// A YAML or JSON file that maps parameters to values. May be repeated; later files override earlier ones.
    #[arg(long = "values", value_name = "FILE")]
    pub value_files: Vec<PathBuf>,
}

impl Values {
    /// Fails if there are any, for an argument that is not a manifest.
    pub(crate) fn refuse_for(&self, what: &str) -> conveyor_model::Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        let why = format!("`--set` and `--values` apply to manifests, and {what} already has its values");
        Err(Error::bad_input(codes::VALUES_UNUSED, why).help("give the manifest, or leave them out"))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.set.is_empty() && self.value_files.is_empty()
    }
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as day=2026-03-01")?;
    Ok((name.to_owned(), value.to_owned()))
}
