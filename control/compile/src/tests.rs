//! Tables of the refusals before a start. They call the public functions, so a check that is not called fails them too.

mod case;
mod connectors;
mod edits;
mod identities;
mod rebuilds;
mod resets;
mod results;
mod savepoints;
mod trash;
mod upgrades;
mod world;
