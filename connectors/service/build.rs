//! Generates the code of the plain gRPC contract in pure Rust: no system `protoc`, no network.

use std::error::Error;

const ROOT: &str = "../../proto/proto";
const PACKAGES: [&str; 6] = ["common", "source", "transform", "sink", "lookup", "registry"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={ROOT}/conveyor_etl");
    let descriptors = protox::compile(PACKAGES.map(|name| format!("conveyor_etl/{name}.proto")), [ROOT])?;
    tonic_prost_build::configure().btree_map(".").compile_fds(descriptors)?;
    Ok(())
}
