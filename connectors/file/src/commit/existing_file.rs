//! Checks an existing single file before the sink adds to it or replaces it.

use arrow::compute::can_cast_types;
use arrow::datatypes::{FieldRef, Fields};
use conveyor_formats::TextFormat;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

use super::{FileCommitter, append_lock, compact};
use crate::base::decompress::Compression;
use crate::codes;
use crate::write::config::{Encoding, Existing};
use crate::write::encode::BYTE_ORDER_MARK;

impl FileCommitter {
    /// Whether this sink, or a replay of its pipeline's dead letters, created the file.
    pub(super) async fn has_made(&self, name: &str) -> Result<bool> {
        for epoch in self.continued_epochs().await? {
            if self.ledger.entry(epoch).await?.joined.as_deref() == Some(name) {
                return Ok(true);
            }
        }
        Ok(self.context.forgotten.is_none() && self.target.exists(&self.layout.made(name)).await?)
    }

    /// Whether the single file has rows that this sink has not written, and that stay when it adds its own.
    pub(super) async fn keeps_other_rows(&self) -> Result<bool> {
        let Some(name) = self.plan.single.as_deref().filter(|_| self.replace_before.is_none()) else {
            return Ok(false);
        };
        if !self.target.exists(name).await? {
            return Ok(false);
        }
        let size = self.target.size(name).await?;
        for epoch in self.continued_epochs().await? {
            let entry = self.ledger.entry(epoch).await?;
            if entry.joined.as_deref() == Some(name) {
                // An earlier release has recorded neither fact.
                let may_share = self.plan.config.existing == Existing::Append;
                return Ok(
                    entry.has_other_rows || entry.joined_bytes.map_or(may_share, |bytes| bytes != size)
                );
            }
        }
        Ok(size > 0 && !self.replaces_file(name).await?)
    }

    /// Refuses to modify a file that this sink did not create, or to append to one with different columns.
    pub(super) async fn check_file(&self) -> Result<()> {
        let Some(name) = &self.plan.single else {
            self.check_rebuilt().await?;
            return self.check_types().await;
        };
        let ours = self.target.exists(name).await? && self.has_made(name).await?;
        let help = "move it away, or set `existing: append` or `existing: replace`. \
            `append` also adds the rows that the file has already, and `replace` removes its rows";
        self.check_there(name, ours)
            .await
            .map_err(|e| if e.code() == codes::TARGET_EXISTS { e.help(help) } else { e })
    }

    async fn check_there(&self, name: &str, ours: bool) -> Result<()> {
        if !self.target.exists(name).await? {
            return Ok(());
        }
        if ours && self.may_replace().await? {
            return Ok(());
        }
        if ours || self.plan.config.existing == Existing::Append {
            return self.check_columns(name).await;
        }
        // If a base exists, the file is from one of our runs that died while assembling it.
        let base = self.layout.base(self.context.forgotten);
        if !self.replaces_file(name).await? && !self.target.exists(&base).await? {
            return Err(Error::bad_input(codes::TARGET_EXISTS, "the sink's output file already exists")
                .in_split(self.target.display(name))
                .help(
                    "something else created it meanwhile: move it away and start this pipeline again, its rows \
                     are kept; with `existing: append` several pipelines can write one file",
                ));
        }
        Ok(())
    }

    /// Takes the append lock on the single output file, then checks the file's current state.
    pub(super) async fn acquire_append_lock(&self, name: &str, continued: bool) -> Result<()> {
        if append_lock::take(&self.target, name, self.layout.owner()).await? {
            // A base remains only if our lock was removed externally: others may have appended since.
            self.target.delete(&self.layout.base(self.context.forgotten)).await?;
        }
        let checked = self.check_there(name, continued).await;
        if checked.is_err() {
            append_lock::end(&self.target, name, self.layout.owner()).await?;
        }
        checked
    }

    /// Appending requires the same columns.
    pub(super) async fn check_columns(&self, name: &str) -> Result<()> {
        let (there, ours) = match &self.plan.encoding {
            Encoding::Text(TextFormat::Csv(csv), Compression::None) if csv.header => {
                let head = crate::write::encode::head(&self.plan)?;
                let there = self.target.read_range(name, 0, BYTE_ORDER_MARK.len() + head.len()).await?;
                let (head, there) = (unmarked(&head), unmarked(&there));
                if there.is_empty() || there.starts_with(head) {
                    return Ok(());
                }
                let line = |bytes: &[u8]| {
                    let line = bytes.split(|b| *b == b'\n').next().unwrap_or_default();
                    String::from_utf8_lossy(line).trim_end().to_owned()
                };
                let ends = there.strip_prefix(head.trim_ascii_end()).and_then(|rest| rest.first().copied());
                if let Some(end @ (b'\r' | b'\n')) = ends {
                    let ends = if end == b'\r' { "crlf" } else { "lf" };
                    return Err(Error::bad_input(
                        codes::TARGET_COLUMNS,
                        "the file to append to has different line ends",
                    )
                    .in_split(self.target.display(name))
                    .help(format!("set `lineEnds: {ends}`, or give the sink another path")));
                }
                (format!("begins with `{}`", line(there)), line(head))
            }
            Encoding::Text(..) => return Ok(()),
            _ if self.target.size(name).await? == 0 => return Ok(()),
            _ => {
                let there = compact::columns(&self.target, &self.plan, name).await?;
                let ours = &self.plan.file_schema;
                let fits = |field: &FieldRef| {
                    let found = there.field_with_name(field.name());
                    found.is_ok_and(|found| can_cast_types(found.data_type(), field.data_type()))
                };
                if there.fields().len() == ours.fields().len() && ours.fields().iter().all(fits) {
                    return Ok(());
                }
                let names = |fields: &Fields| {
                    fields
                        .iter()
                        .map(|f| format!("{} {}", f.name(), type_name(f.data_type())))
                        .collect::<Vec<_>>()
                        .join(", ")
                };
                (format!("has `{}`", names(there.fields())), names(ours.fields()))
            }
        };
        Err(Error::bad_input(codes::TARGET_COLUMNS, "the file to append to has different columns")
            .because(format!("it {there}, and the sink writes `{ours}`"))
            .in_split(self.target.display(name))
            .help("give the sink another path, or write the same columns in the same order"))
    }
}

/// The start of a text file without its byte order mark.
fn unmarked(text: &[u8]) -> &[u8] {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}
