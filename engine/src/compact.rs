//! Compaction of batches that retain much more memory than their rows need.
//!
//! A string view points into the buffer it was read from. A few rows left by a filter would keep whole input
//! buffers alive, far beyond the credit charged for them, so such rows are copied before they are queued.

use arrow::array::{ArrayRef, RecordBatch};
use conveyor_model::batch::record_batch;
use conveyor_model::credit::{self, Held};

/// Excess bytes that are not worth a copy.
const SLACK_BYTES: usize = 4096;
/// How many times its own bytes a batch may keep alive.
const SLACK_FACTOR: usize = 4;

/// The same rows, copied into buffers of their own if they keep alive much more than they need, in nested columns too.
pub(crate) fn compact(rows: RecordBatch) -> RecordBatch {
    let Held { kept, used } = Held::by(rows.columns());
    if kept <= used.saturating_mul(SLACK_FACTOR) + SLACK_BYTES {
        return rows;
    }
    let small = |column: &ArrayRef| credit::compact(column, &|_, _| true).unwrap_or_else(|| column.clone());
    let columns = rows.columns().iter().map(small).collect();
    record_batch(rows.schema(), columns, rows.num_rows())
        .expect("a copied column has the type and length of the column")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::builder::{ListBuilder, StringViewBuilder};
    use arrow::array::{AsArray, BooleanArray, StringViewArray, StructArray};
    use arrow::compute::filter_record_batch;
    use arrow::datatypes::{DataType, Field, Schema};

    use super::*;

    fn texts(n: usize) -> RecordBatch {
        let values: Vec<String> = (0..n).map(|i| format!("a text that is longer than a view {i}")).collect();
        let schema = Arc::new(Schema::new(vec![Field::new("s", DataType::Utf8View, false)]));
        RecordBatch::try_new(schema, vec![Arc::new(StringViewArray::from_iter_values(values))]).unwrap()
    }

    /// The same texts, each in a list within a struct.
    fn nested(n: usize) -> RecordBatch {
        let mut lists = ListBuilder::new(StringViewBuilder::new());
        texts(n).column(0).as_string_view().iter().for_each(|text| lists.append_value([text]));
        let lists: ArrayRef = Arc::new(lists.finish());
        let field = Arc::new(Field::new("texts", lists.data_type().clone(), true));
        RecordBatch::try_from_iter([("s", Arc::new(StructArray::from(vec![(field, lists)])) as ArrayRef)])
            .unwrap()
    }

    #[test]
    fn slicing_and_joining_rows_again_and_again_does_not_multiply_their_buffers() {
        let mut rows = texts(100);
        for _ in 0..20 {
            let slices: Vec<_> = (0..2).map(|half| compact(rows.slice(50 * half, 50))).collect();
            rows = arrow::compute::concat_batches(&rows.schema(), &slices).unwrap();
            assert!(rows.column(0).as_string_view().data_buffers().len() < 1000);
        }
        assert_eq!(rows, texts(100));
    }

    #[test]
    fn a_few_rows_let_go_of_the_buffers_they_came_from() {
        let few: BooleanArray = (0..10_000).map(|row| Some((5000..5003).contains(&row))).collect();
        for all in [texts(10_000), nested(10_000)] {
            let few = filter_record_batch(&all, &few).unwrap();
            let before = Held::by(few.columns()).kept;
            let small = compact(few.clone());
            let after = Held::by(small.columns());
            assert!(before > 100_000 && after.kept < 10_000, "{before} {after:?}");
            assert!(after.used > 0);
            assert_eq!(small, few);
        }
    }

    #[test]
    fn most_rows_are_not_copied() {
        let all = texts(1000);
        let most = all.slice(0, 900);
        let start = |b: &RecordBatch| b.column(0).as_string_view().data_buffers()[0].data_ptr();
        assert_eq!(start(&compact(most.clone())), start(&most));
    }
}
