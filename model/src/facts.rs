//! The facts that the planner, the engine and the connectors record about plans, checkpoints, schemas and stops (ADR 53).

mod checkpoint;
pub(crate) mod codec;
mod connector;
mod edge;
mod lineage;
pub mod message;
mod plan;
pub mod stop;

pub use self::checkpoint::{Failures, NodeFact, RecordsSplit, RunCounts, Stage, StateKey, TaskCounts};
pub use self::codec::config::ConfigFact;
pub use self::codec::schema::{SchemaFact, alterable, is_alterable, with_dialect};
pub use self::connector::{DatabaseCatalog, Rebuild, Receipt, ResultKind, SourceTable, TextOf, Upserts};
pub use self::edge::{EdgeName, EdgeRole, FailedAt};
pub use self::lineage::{Conversion, KeptColumn, OtherBranch, RecordEdits, RowLineage};
pub use self::plan::{PlanFacts, PlanKind, SqlDialect};
pub use self::stop::StopCause;
