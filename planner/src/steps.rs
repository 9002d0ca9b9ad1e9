//! The steps, one file each. A file has the step's settings, its [`Definition`] (the step as written in a manifest) and its
//! [`Operation`] (the step as stored in a plan). CONTRIBUTING.md shows how to add one.

pub(crate) mod aggregate;
mod cast;
mod compute;
pub(crate) mod context;
mod dedupe;
mod drop;
mod filter;
mod flatten;
pub(crate) mod head;
pub(crate) mod join;
pub(crate) mod lookup;
mod mask;
pub(crate) mod merge;
pub(crate) mod message;
pub(crate) mod ordered;
mod parse;
mod prelude;
mod rate_limit;
pub(crate) mod remote;
mod rename;
mod select;
mod split;
pub(crate) mod sql;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod top;
mod transform;
mod validate;
pub(crate) mod windowed;

use std::fmt::Debug;

use conveyor_model::mask::Masks;
use conveyor_model::message::{Edits, READ_TIME_STEP};
use conveyor_model::relational::CONSOLIDATE;
use conveyor_model::step::Extension;
use conveyor_model::transform::RemoteStep;
use serde::de::DeserializeOwned;

use self::prelude::*;
use crate::codes;
use crate::manifest::defs::{LookupDef, Named};
use crate::manifest::shape::Key;

/// All steps, in the order of the reference. A new step adds its line here.
pub(crate) const KINDS: &[StepKind] = &[
    filter::KIND,
    compute::KIND,
    select::KIND,
    drop::KIND,
    rename::KIND,
    cast::KIND,
    mask::KIND,
    parse::KIND,
    flatten::KIND,
    validate::KIND,
    lookup::KIND,
    dedupe::KIND,
    aggregate::KIND,
    top::KIND,
    join::KIND,
    ordered::SORT_KIND,
    ordered::OVER_KIND,
    table::KIND,
    rate_limit::KIND,
    sql::KIND,
    transform::KIND,
    split::KIND,
    #[cfg(test)]
    tests::example::KIND,
];

/// A step as written in a manifest, with the place of each setting.
pub(crate) trait Definition: Debug + Send + Sync {
    /// Reads the settings. What does not fit the step's [`Key`] has already been reported: return `None` for it.
    fn read(cx: &mut Checker<'_>, node: &Node) -> Option<Self>
    where
        Self: Sized;

    /// The settings that are hashed into the id of a step without a `name`. State and dead letters are found by that id, so a stateful
    /// step lists only what its state depends on, and a released step never changes the list.
    fn identity(&self) -> Vec<&str>;

    /// Checks the settings against the input and plans the step. `None` after a mistake, or if the step needs no operator.
    fn check(&self, cx: &mut Context<'_>) -> Option<Op>;

    /// The steps that are planned in its place, in order; none if it is planned as it is.
    fn parts(&self, _input: &SchemaRef) -> Vec<Part> {
        Vec::new()
    }

    /// Whether the manifest names each column that a projection keeps, or that a join takes from its right input.
    fn lists_columns(&self) -> bool {
        false
    }

    /// What the step means when names are resolved.
    fn link(&self) -> Link<'_> {
        Link::None
    }

    /// The remote transform that it is, if any.
    fn remote(&self) -> Option<&remote::Remote> {
        None
    }
}

/// One of [`Definition::parts`], with the suffix of its id. The one without a suffix gives the step its identity.
pub(crate) type Part = (Option<&'static str>, Box<dyn Definition>);

/// The names that a step uses or defines, apart from `name` and `from`.
pub(crate) enum Link<'a> {
    None,
    /// It reads a lookup table.
    Table(&'a Named<LookupDef>),
    /// It has a second input.
    Right(&'a Located<String>),
    /// It is SQL that names its own tables.
    Query(&'a sql::Query),
    /// It is a single SELECT from its input.
    Select(&'a Located<String>),
    /// It expands to the steps of a Transform.
    Transform(&'a Located<String>),
    /// It defines branches: `(name, condition)`.
    Branches(&'a [(Located<String>, Located<String>)]),
    /// The step could not be read.
    Unknown,
}

/// A step as stored in a plan. Its [`Op::properties`] say how it is partitioned, checkpointed and replayed.
pub(crate) trait Operation {
    /// The output schema. Called with the whole input, and again with only the columns that are needed.
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError>;

    /// Turns `columns` from those needed after the step into those needed before it: removes what the step makes, then adds what it reads.
    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef);

    /// Its line in `plan`, after the keyword. Edits are reported by comparing these lines.
    fn describe(&self) -> String;

    /// The step without the parts that cannot fail and whose result is not `needed`; `None` leaves it as it is.
    fn prune(&self, _needed: &BTreeSet<String>) -> Option<Op> {
        None
    }

    /// Whether pruning has left nothing to do.
    fn is_noop(&self) -> bool {
        false
    }

    /// What a stateful step remembers, as in "keys of the step x".
    fn state_name(&self) -> &'static str {
        "state"
    }

    /// What an edit does to the state of a stateful step, and why. `before` is this step, `after` the one that takes its place.
    fn state_after_edit(&self, before: &Step, after: Option<&Step>) -> (StateVerdict, String) {
        if after.is_some_and(|after| after.op == before.op && after.input == before.input) {
            return (StateVerdict::Keep, String::new());
        }
        (StateVerdict::Drop, STEP_CHANGED.into())
    }
}

const STEP_CHANGED: &str = "the step is changed or removed, so its state would be lost";

type Read = fn(&mut Checker<'_>, &Node) -> Option<Arc<dyn Definition>>;
type Load = fn(&Extension) -> Option<Box<dyn Operation>>;

/// An entry of [`KINDS`].
pub(crate) struct StepKind {
    /// Keyword, settings and documentation: the parser, the JSON Schema and the reference page are made from it.
    pub(crate) key: Key,
    pub(crate) read: Read,
    load: Load,
}

impl StepKind {
    /// A step that is stored as an [`Extension`] whose settings are an `O`.
    const fn extension<D: Definition + 'static, O: Operation + DeserializeOwned + 'static>(key: Key) -> Self {
        Self { load: |extension| Some(Box::new(extension.settings::<O>().ok()?)), ..Self::fixed::<D>(key) }
    }

    /// A step that is stored as one of the other variants of [`Op`].
    const fn fixed<D: Definition + 'static>(key: Key) -> Self {
        Self { key, read: |cx, node| Some(Arc::new(D::read(cx, node)?)), load: |_| None }
    }
}

/// How a step that is only a name is read.
pub(crate) const USE: StepKind = transform::KIND;

/// The planner's view of a stored step.
pub(crate) fn operation(op: &Op) -> Box<dyn Operation + '_> {
    match op {
        Op::Filter { expr } => Box::new(filter::Filter(expr)),
        Op::Compute { columns } => Box::new(compute::Compute(columns)),
        Op::Project { columns } => Box::new(select::Project(columns)),
        Op::Cast { columns } => Box::new(cast::Cast(columns)),
        Op::Mask { columns, key } => Box::new(Masks::of_columns(columns, key.as_ref())),
        Op::Parse(parse) => Box::new(parse),
        Op::Flatten(flatten) => Box::new(flatten),
        Op::Validate { rules, on_fail } => Box::new(validate::Validate(rules, *on_fail)),
        Op::Lookup(lookup) => Box::new(lookup),
        Op::Dedupe(dedupe) => Box::new(dedupe),
        &Op::RateLimit { rows_per_second, burst } => {
            Box::new(rate_limit::RateLimit { rows_per_second, burst })
        }
        Op::Sql { query } => Box::new(sql::Sql(query)),
        Op::MergeByTime { column, max_bytes } => Box::new(merge::Merge { column, max_bytes: *max_bytes }),
        Op::Extension(extension) => {
            if let Ok(Some(remote)) = RemoteStep::of(op) {
                return Box::new(remote);
            }
            if let Some(edits) = Edits::of(op) {
                return Box::new(edits);
            }
            if extension.keyword == READ_TIME_STEP {
                return Box::new(message::ReadTime);
            }
            if let Some(only) = op.only()
                && let Ok(settings) = extension.settings()
            {
                return Box::new(join::Filtering(settings, only));
            }
            if extension.keyword == CONSOLIDATE
                && let Ok(settings) = extension.settings::<table::Consolidate>()
            {
                return Box::new(settings);
            }
            let head = head::KIND;
            let kind = KINDS.iter().chain([&head]).find(|kind| kind.key.name == extension.keyword);
            match kind.and_then(|kind| (kind.load)(extension)) {
                Some(known) => known,
                None => Box::new(extension),
            }
        }
    }
}

/// A step that this program does not know, in a plan that another one stored: it can be shown and compared, but not planned.
impl Operation for &Extension {
    fn output(&self, _: &Input<'_>) -> Result<SchemaRef, TypeError> {
        type_error(
            codes::UNSOUND_PLAN,
            format!("`{}` is not listed as an extension with these settings", self.keyword),
        )
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        columns.extend(input.fields().iter().map(|f| f.name().clone()));
    }

    fn describe(&self) -> String {
        self.settings.to_string()
    }
}

/// What happens to a piece of state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateVerdict {
    /// Reused as is.
    Keep,
    /// Reused with new settings.
    Migrate,
    /// Started afresh; the data that it described is left in place. Of a step, only some values start afresh.
    Rebuild,
    /// Lost.
    Drop,
}
