//! Checks of a lookup.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, UInt32Array};
use arrow::compute::{CastOptions, cast_with_options, take_record_batch};
use arrow::datatypes::{FieldRef, Schema};
use conveyor_model::lookup::{KeyedTable, LookupRequest};

use super::compare::{self, Results, lines, shown};
use super::{STAGE, Seen, Suite, fail, output_schema, skip, wire};

pub(super) async fn check(suite: &Suite) -> Option<()> {
    let (table, keys) = suite.keep("schema", open(suite).await)?;
    let first = async {
        let expected = results(&*table, keys.clone()).await?;
        match expected.iter().filter(|rows| !rows.is_empty()).count() {
            0 => skip("no key was found; give the key columns of some rows that exist with --input FILE"),
            found => Ok((expected, format!("{found} of {} keys found", keys.num_rows()))),
        }
    };
    let expected = suite.keep("answer", suite.with_input_hint(first.await))?;
    compare::check(suite, &keys, &expected, |keys| results(&*table, keys)).await?;
    if suite.is_flight() {
        suite.record("split-request", split_request(suite, &keys, &expected).await);
    }
    Some(())
}

async fn open(suite: &Suite) -> Seen<((Arc<dyn KeyedTable>, RecordBatch), String)> {
    let declared = undeclared_columns(suite).await?;
    let request = LookupRequest {
        name: STAGE.into(),
        config: suite.settings.clone(),
        declared,
        projection: Vec::new(),
    };
    let schema = suite.adapter().discover_lookup(&suite.service, &request).await?;
    let keys = keys(suite, &schema)?;
    let names: Vec<_> = keys.schema().fields().iter().map(|field| field.name().clone()).collect();
    let table = suite.adapter().open_lookup(suite.service.clone(), &request, &names).await?;
    Ok(((table, keys), format!("{}; asked by {}", compare::columns(&schema), names.join(", "))))
}

/// What a manifest would have to declare: nothing, or the columns of an answer. Of a plain service only the keys are known.
async fn undeclared_columns(suite: &Suite) -> Seen<Vec<FieldRef>> {
    if suite.is_flight() && output_schema(&suite.describe_stage(None).await?)?.is_some() {
        return Ok(Vec::new());
    }
    let Some(keys) = &suite.sample else {
        return skip("it declares no columns; give the key columns of some rows with --input FILE");
    };
    if !suite.is_flight() {
        return Ok(keys.schema().fields().to_vec());
    }
    let answer = wire::exchange(suite, wire::call(suite, "lookup"), std::slice::from_ref(keys)).await?;
    super::declared(answer.batches.first().unwrap_or(keys).schema_ref())
}

/// Distinct keys with the table's types: the sample, or else the numbers 1 to 8 in the first column.
fn keys(suite: &Suite, table: &Schema) -> Seen<RecordBatch> {
    let given = match (&suite.sample, table.fields().first()) {
        (Some(sample), _) => sample.clone(),
        (None, Some(first)) => RecordBatch::try_from_iter([(
            first.name(),
            Arc::new(Int64Array::from_iter_values(1..=8)) as ArrayRef,
        )])?,
        (None, None) => return fail("`outputSchema` has no columns"),
    };
    let mut columns = Vec::new();
    for (field, column) in given.schema().fields().iter().zip(given.columns()) {
        let exact = CastOptions { safe: false, ..CastOptions::default() };
        match table
            .field_with_name(field.name())
            .and_then(|own| cast_with_options(column, own.data_type(), &exact))
        {
            Ok(column) => columns.push((field.name().clone(), column, true)),
            Err(_) => {
                return skip(format!(
                    "the keys in `{}` do not fit the table ({}); give only key columns with --input FILE",
                    field.name(),
                    compare::columns(table)
                ));
            }
        }
    }
    let keys = RecordBatch::try_from_iter_with_nullable(columns)?;
    let all = lines(&keys)?;
    let is_new = |row: &u32| !all[..*row as usize].contains(&all[*row as usize]);
    Ok(take_record_batch(&keys, &UInt32Array::from_iter_values((0..).take(all.len()).filter(is_new)))?)
}

async fn results(table: &dyn KeyedTable, keys: RecordBatch) -> Seen<Results> {
    let (asked, schema) = (lines(&keys)?, keys.schema());
    let mut results = vec![Vec::new(); asked.len()];
    for batch in table.find(&keys).await? {
        let indices = schema.fields().iter().map(|field| batch.schema().index_of(field.name()));
        let found = lines(&batch.project(&indices.collect::<Result<Vec<_>, _>>()?)?)?;
        for (key, line) in found.into_iter().zip(lines(&batch)?) {
            let Some(index) = asked.iter().position(|asked| *asked == key) else {
                let key = shown(&[key]);
                return fail(format!(
                    "it returned a row with the key {key}, which was not asked for. Return the keys unchanged"
                ));
            };
            results[index].push(line);
        }
    }
    results.iter_mut().for_each(|lines| lines.sort());
    Ok(results)
}

async fn split_request(suite: &Suite, keys: &RecordBatch, expected: &Results) -> Seen {
    let halves = wire::halves(keys);
    let found = wire::exchange(suite, wire::call(suite, "lookup"), &halves).await?.rows();
    let expected: usize = expected.iter().map(Vec::len).sum();
    if found != expected {
        return fail(format!(
            "keys in two batches give {found} rows, but {expected} in one. Read all batches of a call"
        ));
    }
    Ok("keys in two batches give the same rows".to_owned())
}
