//! What a query needs of the planner. Sources and steps are known by number.

use arrow::datatypes::SchemaRef;
use conveyor_expr::dialect::Dialect;
use conveyor_model::plan::Port;
use conveyor_model::statistics::Statistics;
use conveyor_model::windows::TimeColumn;
use serde_json::Value;

use crate::outline::TableName;

/// The message of an error that [`Steps::add`] should have reported already.
pub const REPORTED: &str = "the query cannot be planned";

/// What a name in `FROM` stands for.
#[derive(Debug, Clone)]
pub enum Table {
    /// A source or step.
    Rows(usize),
    /// A lookup with its name.
    Lookup(String, SchemaRef),
}

/// A step to add.
#[derive(Debug)]
pub struct Step {
    /// The view or `WITH` query that it belongs to.
    pub scope: Option<String>,
    /// Its key in manifests.
    pub keyword: &'static str,
    /// The value of that key.
    pub settings: Value,
    /// Several inputs have the same columns.
    pub inputs: Vec<usize>,
    /// The right input of a join.
    pub right: Option<usize>,
    /// Where its clause is in the text.
    pub offset: Option<usize>,
}

/// The pipeline that a query is planned into.
pub trait Steps {
    /// The table of this name, or else the names that there are.
    fn table(&mut self, name: &TableName) -> Result<Table, Vec<String>>;

    /// The query of a database's view, for a name that is no table.
    fn view(&self, _name: &str) -> Option<&str> {
        None
    }

    /// Whether only the users of the queried database have defined a function of this name.
    fn is_own_function(&self, _name: &str) -> bool {
        false
    }

    /// Adds a step; `None` after reporting what is wrong with it.
    fn add(&mut self, step: Step) -> Option<usize>;

    /// The output columns of a step.
    fn schema(&self, step: usize) -> SchemaRef;

    /// Those that hold its event time.
    fn event_times(&self, step: usize) -> &[TimeColumn];

    /// The size of a source, if it is known and the plan may depend on it.
    fn statistics(&self, _step: usize) -> Option<Statistics> {
        None
    }

    /// Says which input of a join to read first.
    fn set_first_input(&mut self, _step: usize, _port: Port) {}

    /// Says that the first input of a join is estimated to be small, and whether its result is too.
    fn set_small(&mut self, _step: usize, _has_small_result: bool) {}

    /// Says that only the first row of each partition of an `over` step is used.
    fn set_first_only(&mut self, _step: usize) {}

    /// The columns that identify its rows, if it is a table.
    fn key(&self, _step: usize) -> Vec<String> {
        Vec::new()
    }

    /// Whether its rows can be retracted.
    fn has_changes(&self, step: usize) -> bool;

    /// Whether the pipeline never ends.
    fn is_stream(&self) -> bool;

    /// Whether the result of a query without COPY is a data frame, whose values keep their types.
    fn returns_frame(&self) -> bool {
        false
    }

    /// Whether the text is a script, and not a step of a manifest.
    fn is_script(&self) -> bool {
        false
    }

    /// What its expressions mean.
    fn dialect(&self) -> &Dialect;
}
