//! Compiles the `.proto` files in pure Rust: no system `protoc`, no network.

use std::error::Error;

const FILES: [&str; 4] = [
    "proto/conveyor/v1/log.proto",
    "proto/conveyor/v1/raft.proto",
    "proto/conveyor/v1/control.proto",
    "proto/conveyor/v1/flight.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto"])?;
    tonic_prost_build::configure().compile_fds(descriptors)?;
    let mut api = protox::Compiler::new(["proto"])?;
    api.include_source_info(true).open_file("conveyor/api/v1/control.proto")?;
    std::fs::write(
        std::path::Path::new(&std::env::var("OUT_DIR")?).join("api.descriptors"),
        api.encode_file_descriptor_set(),
    )?;
    // Responses are read from the JSON of the REST API.
    let from_json = r#"#[derive(serde::Deserialize)] #[serde(default, rename_all = "camelCase")]"#;
    tonic_prost_build::configure()
        .build_client(false)
        .message_attribute(".", from_json)
        .compile_fds(api.file_descriptor_set())?;
    Ok(())
}
