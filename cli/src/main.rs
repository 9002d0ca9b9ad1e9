//! `conveyorctl` with the built-in connectors.

mod allocator;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

fn main() -> ExitCode {
    allocator::configure();
    conveyor_cli::main(conveyor_connectors::registry())
}
