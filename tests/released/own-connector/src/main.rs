//! Conveyor with one more source, `vcard`, and one more sink, `book`.

mod book;
mod card;
mod vcard;

use std::process::ExitCode;
use std::sync::Arc;

fn main() -> ExitCode {
    let mut registry = conveyor_connectors::registry();
    registry.sources.insert("vcard", Arc::new(vcard::Vcard));
    registry.sinks.insert("book", Arc::new(book::Book));
    conveyor_cli::main(registry)
}
