//! Whole pipelines against fakes: commits, restarts, faults, laws.

mod branch_order;
mod chains;
mod extensions;
mod faults;
mod laws;
mod remote;
mod sinks;
mod slow;
mod source_order;
mod staged;
mod stages;
mod states;
mod stops;
mod watermarks;
mod windows;
