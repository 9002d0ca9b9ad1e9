//! What `aggregate`, `top` and `join` share: event times, windows, row identities, and the operator on panes.

pub(crate) mod assign;
pub(crate) mod identity;
pub(crate) mod job_end;
pub(crate) mod panes;
pub(crate) mod time;
pub(crate) mod upserts;
