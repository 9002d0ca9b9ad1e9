//! Keeps column types consistent in a folder: readers pick one type per column, and fail or misread others.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef, Schema};
use conveyor_model::columns::Columns;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};
use object_store::memory::InMemory;
use object_store::path::Path;

use super::{FileCommitter, compact};
use crate::base::store::Store;
use crate::codes;
use crate::write::config::{Encoding, Existing, SinkPlan};
use crate::write::encode::encoder;
use crate::write::target::{self, Target};

/// Number of ledger entries searched for a file.
const ENTRIES: usize = 16;

impl FileCommitter {
    /// Refuses to write if a column's type differs from this pipeline's files or other top-level files there.
    pub(super) async fn check_types(&self) -> Result<()> {
        // The types of a table follow its database.
        if matches!(self.plan.encoding, Encoding::Text(..)) || self.plan.tables.is_some() {
            return Ok(());
        }
        let Some(name) = self.earlier_file().await? else { return Ok(()) };
        // An unreadable existing file is not this sink's error to report.
        let Ok(there) = compact::columns(&self.target, &self.plan, &name).await else { return Ok(()) };
        let there = Columns::of(&there);
        let differs = |field: &FieldRef| {
            there.get(field.name()).is_some_and(|found| !alike(found.data_type(), field.data_type()))
        };
        let ours = self.plan.file_schema.fields();
        if !ours.iter().any(differs) {
            return Ok(());
        }
        let stored = stored_columns(&self.plan).await?;
        let other = ours.iter().zip(stored.fields()).find_map(|(ours, stored)| {
            let found = there.get(ours.name()).filter(|_| differs(ours) && differs(stored))?;
            Some((ours.name(), type_name(found.data_type()), type_name(ours.data_type())))
        });
        let Some((column, found, now)) = other else { return Ok(()) };
        let why = format!(
            "the folder has files in which `{column}` is {found}, and this run would add some in which it is \
             {now}: readers cannot combine them"
        );
        Err(Error::bad_input(codes::TARGET_TYPES, why).in_split(self.target.display(&name)).help(format!(
            "to change the type, write to another folder, or write all files again with `run --reset`, which needs a job without \
             `onReset: keep`. To keep it, cast the column in a step, or set `schema: {{{column}: {found}}}` on the \
             source; values that do not fit then become dead letters"
        )))
    }

    /// An existing file to compare this run's types with.
    async fn earlier_file(&self) -> Result<Option<String>> {
        let replaces = self.plan.config.existing == Existing::Replace || self.replaces().is_some();
        let epochs = self.ledger.epochs().await?.into_iter().rev();
        for epoch in epochs.filter(|epoch| !replaces || self.is_ours(*epoch)).take(ENTRIES) {
            for file in self.ledger.entry(epoch).await?.files {
                if self.target.exists(&file.path).await? {
                    return Ok(Some(file.path));
                }
            }
        }
        if replaces || !self.plan.partition_columns.is_empty() {
            return Ok(None);
        }
        let ending = format!(".{}", self.plan.extension);
        let names = self.target.names("").await?.into_iter();
        Ok(names.filter(|name| name.ends_with(&ending) && !name.starts_with(['.', '_'])).max())
    }
}

/// The sink's columns as they are read back from a file. Several types may be stored as one, so this asks the writer and the reader
/// themselves, with an empty file in memory.
async fn stored_columns(plan: &SinkPlan) -> Result<Schema> {
    const NAME: &str = "empty";
    let mut bytes = Vec::new();
    encoder(plan, true)?.finish(&mut bytes)?;
    let memory = Target::Remote(Store::new(Arc::new(InMemory::new()), "memory://"), Path::default());
    memory.put_new(NAME, bytes).await?;
    let mut file = target::file(&memory, NAME).await?;
    // This store does not accept its own ETags in quotes.
    file.etag = None;
    compact::columns_of(file, plan).await
}

/// Whether readers treat two types as the same: struct members may be missing.
fn alike(a: &DataType, b: &DataType) -> bool {
    match (a, b) {
        (DataType::Struct(a), DataType::Struct(b)) => a.iter().all(|a| {
            let same = b.iter().find(|b| a.name() == b.name());
            same.is_none_or(|b| alike(a.data_type(), b.data_type()))
        }),
        (DataType::List(a), DataType::List(b)) | (DataType::Map(a, _), DataType::Map(b, _)) => {
            alike(a.data_type(), b.data_type())
        }
        (a, b) => a.equals_datatype(b),
    }
}
