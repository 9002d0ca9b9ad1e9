//! Decides what an edit does to the state of `aggregate`, `top` and `join`.

use std::collections::BTreeSet;

use arrow_schema::Schema;
use conveyor_model::Columns;
use conveyor_model::windows::{Emit, Grouping};
use serde::de::DeserializeOwned;

use crate::steps::prelude::*;

/// What the state of a step is for.
#[derive(Clone, Copy)]
pub(crate) enum Holds {
    Results(Emit),
    /// Also the right rows of `asOf`, which a final drain keeps.
    Versions,
}

impl Holds {
    fn loss_and_advice(self) -> (&'static str, &'static str) {
        match self {
            Self::Results(Emit::Final) => (
                "the results that it has not written yet would be lost",
                "write the results first with `drain --final` (or `run --final`) under the previous manifest",
            ),
            Self::Results(Emit::Updates) => (
                "its results would start again from no rows",
                "`drain --final` under the previous manifest completes the open windows, but totals without a \
                 window need the input read again",
            ),
            Self::Versions => (
                "the left rows that wait and the newest right row of each key would be lost",
                "it holds those right rows even after `drain --final`: undo the edit, or accept the loss and send \
                 them again",
            ),
        }
    }
}

/// The differences between two versions of a step that matter to its state.
#[derive(Default)]
pub(crate) struct Edit {
    /// The first reason why the state cannot be used.
    lost: Option<String>,
    /// What the state lacks under the new settings.
    gaps: Vec<String>,
    /// Aggregates or columns that are removed while others are added, as by a rename.
    replaced: Vec<String>,
}

impl Edit {
    /// The verdict on replacing `before` by `after`. `compare` gets the latter, with its settings, if it is of the same kind.
    pub(crate) fn judge<T: DeserializeOwned>(
        before: &Step,
        after: Option<&Step>,
        holds: Holds,
        compare: impl FnOnce(&mut Self, &Step, T),
    ) -> (StateVerdict, String) {
        let mut edit = Self::default();
        let settings = after.and_then(|step| match &step.op {
            Op::Extension(new) if new.keyword == before.op.keyword() => new.settings().ok(),
            _ => None,
        });
        match after.zip(settings) {
            Some((after, settings)) => compare(&mut edit, after, settings),
            None => edit.drops_if(true, "the step is removed, renamed or replaced"),
        }
        let (loss, advice) = holds.loss_and_advice();
        match edit.lost {
            Some(why) => (StateVerdict::Drop, format!("{why}, so {loss}; {advice}")),
            None if !edit.replaced.is_empty() => {
                let (gone, gaps) = (edit.replaced.join("`, `"), edit.gaps.join("; "));
                (
                    StateVerdict::Rebuild,
                    format!("the stored values of `{gone}` would be lost, and {gaps}; {advice}"),
                )
            }
            None if edit.gaps.is_empty() => (StateVerdict::Keep, String::new()),
            None => (StateVerdict::Migrate, edit.gaps.join("; ")),
        }
    }

    pub(crate) fn drops_if(&mut self, differs: bool, why: impl Into<String>) {
        if differs {
            self.lost.get_or_insert(why.into());
        }
    }

    pub(crate) fn migrates_if(&mut self, differs: bool, gap: impl Into<String>) {
        self.gaps.extend(differs.then(|| gap.into()));
    }

    /// Compares the names under which values are stored.
    pub(crate) fn names(&mut self, [old, new]: [BTreeSet<&String>; 2]) {
        if !new.is_subset(&old) {
            self.replaced.extend(old.difference(&new).map(|&name| name.clone()));
        }
    }

    pub(crate) fn grouping(&mut self, old: &Grouping, new: &Grouping) {
        let [(old_window, old_time), (new_window, new_time)] =
            [old, new].map(|one| one.window.clone().unzip());
        self.drops_if(old.key != new.key, "`key` changes");
        self.drops_if(old_window != new_window, "`window` changes");
        self.drops_if(old_time != new_time, "the event time changes");
        self.drops_if(old.emit != new.emit, "`emit` changes");
    }

    /// Compares the columns of the rows that the state holds, of those that `is_held` accepts.
    pub(crate) fn columns(&mut self, old: &Schema, new: &Schema, is_held: impl Fn(&String) -> bool) {
        self.names(
            [old, new].map(|of| of.fields().iter().map(|f| f.name()).filter(|name| is_held(name)).collect()),
        );
        let old = Columns::of(old);
        for field in new.fields().iter().filter(|field| is_held(field.name())) {
            let name = field.name();
            let same = old.get(name).map(|old| old.data_type() == field.data_type());
            self.drops_if(same == Some(false), format!("the type of `{name}` changes"));
            self.migrates_if(same.is_none(), format!("`{name}` is null in the rows that are held"));
        }
    }
}
