//! The segments of an origin, which may be computed on first use.

use std::fmt;
use std::ops::Deref;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, LazyLock};

use super::{Origin, Segment};

type Compute<T> = Box<dyn FnOnce() -> T + Send>;

#[derive(Clone)]
pub(super) enum Segments {
    Known(Vec<Segment>),
    Lazy(Arc<Lazy>),
}

pub(super) struct Lazy {
    pub(super) source: Arc<str>,
    pub(super) split: Arc<str>,
    pub(super) len: usize,
    /// A panic poisons it, so no partial value can be seen.
    segments: AssertUnwindSafe<LazyLock<Vec<Segment>, Compute<Vec<Segment>>>>,
}

impl Segments {
    pub(super) fn lazy(source: Arc<str>, split: Arc<str>, len: usize, origin: Compute<Origin>) -> Self {
        let compute: Compute<Vec<Segment>> = Box::new(move || {
            let origin = origin();
            assert_eq!(origin.len(), len, "a lazy origin has the length that was announced");
            origin.segments.to_vec()
        });
        Self::Lazy(Arc::new(Lazy { source, split, len, segments: AssertUnwindSafe(LazyLock::new(compute)) }))
    }

    pub(super) fn to_mut(&mut self) -> &mut [Segment] {
        match self {
            Self::Known(all) => all,
            Self::Lazy(_) => {
                *self = Self::Known(self.to_vec());
                self.to_mut()
            }
        }
    }
}

impl Deref for Segments {
    type Target = [Segment];

    #[inline]
    fn deref(&self) -> &[Segment] {
        match self {
            Self::Known(all) => all,
            Self::Lazy(lazy) => &lazy.segments.0,
        }
    }
}

impl Default for Segments {
    fn default() -> Self {
        Self::Known(Vec::new())
    }
}

impl PartialEq for Segments {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for Segments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Origin, RowIds};

    #[test]
    fn a_lazy_origin_is_computed_only_for_its_positions() {
        let unused = Origin::lazy("a".into(), "b".into(), 3, || panic!("computed"));
        assert_eq!(
            (unused.len(), unused.last_split(), unused.marks()),
            (3, Some(("a".into(), "b".into())), None)
        );
        let rows = || RowIds::Range { start: 7, len: 3 };
        assert_eq!(
            Origin::lazy("a".into(), "b".into(), 3, rows),
            Origin::new("a".into(), "b".into(), rows())
        );
    }
}
