//! Gives columns the spelling that they have in the table, so that `Name` is written to `name`.

use arrow::array::RecordBatch;
use arrow::datatypes::{Field, Schema, SchemaRef};
use conveyor_model::Result;

use super::Settings;
use super::rebuild::columns::follows_rows;
use crate::catalog::Table;
use crate::rows::broken;

/// Renames the columns and the key that the table has only in another case.
pub(super) async fn follow_table(settings: &mut Settings, schema: &mut SchemaRef) -> Result<()> {
    if settings.has_many() {
        return Ok(());
    }
    let connection = settings.connect().await?;
    let Some(table) = Table::find(&connection, &settings.table).await? else { return Ok(()) };
    let own = Vec::from_iter(schema.fields().iter().map(|field| field.name().as_str()));
    let theirs = Vec::from_iter(table.columns.iter().map(|column| column.name.as_str()));
    let spelled = |name: &str| counterpart(name, &own, &theirs).unwrap_or(name).to_owned();
    if own.iter().all(|name| spelled(name) == *name) || follows_rows(&connection, settings, &table).await? {
        return Ok(());
    }
    settings.key.iter_mut().for_each(|name| *name = spelled(name));
    let fields = schema.fields().iter().map(|field| Field::clone(field).with_name(spelled(field.name())));
    *schema = Schema::new_with_metadata(Vec::from_iter(fields), schema.metadata().clone()).into();
    Ok(())
}

/// The rows with the names that [`follow_table`] has given their schema.
pub(super) fn renamed(rows: RecordBatch, schema: &Schema) -> Result<RecordBatch> {
    let pairs = || rows.schema_ref().fields().iter().zip(schema.fields());
    if pairs().all(|(own, new)| own.name() == new.name()) {
        return Ok(rows);
    }
    let fields = Vec::from_iter(pairs().map(|(own, new)| Field::clone(own).with_name(new.name())));
    let schema = Schema::new_with_metadata(fields, rows.schema_ref().metadata().clone());
    RecordBatch::try_new(schema.into(), rows.columns().to_vec()).map_err(broken)
}

/// The name among `theirs` that is equal apart from its case, if neither side has another such name.
fn counterpart<'n>(name: &str, own: &[&str], theirs: &[&'n str]) -> Option<&'n str> {
    let is_alike = |other: &&&str| other.to_lowercase() == name.to_lowercase();
    let mut found = theirs.iter().filter(is_alike);
    found.next().copied().filter(|_| found.next().is_none() && own.iter().filter(is_alike).count() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_follows_only_one_that_is_certainly_meant() {
        assert_eq!(counterpart("Zip", &["Zip"], &["name", "zip"]), Some("zip"));
        assert_eq!(counterpart("Zip", &["Zip", "ZIP"], &["zip"]), None);
        assert_eq!(counterpart("Zip", &["Zip"], &["zip", "ZIP"]), None);
    }
}
