//! Conveyor with two more sources, `counter` and `vcard`, and one more sink, `book`.

mod book;
mod card;
#[expect(unreachable_pub, reason = "this file is copied to be the root of a crate")]
mod counter;
mod vcard;

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut registry = conveyor_connectors::registry();
    counter::register(&mut registry);
    registry.add_source(vcard::Vcard);
    registry.add_sink(book::Book);
    conveyor_cli::main(registry)
}
