//! The code that is generated from `proto/proto/conveyor_etl`.

#![allow(missing_docs, clippy::all, reason = "generated")]

pub mod common {
    tonic::include_proto!("conveyor_etl.common");
}

pub mod lookup {
    tonic::include_proto!("conveyor_etl.lookup");
}

pub mod registry {
    tonic::include_proto!("conveyor_etl.registry");
}

pub mod sink {
    tonic::include_proto!("conveyor_etl.sink");
}

pub mod source {
    tonic::include_proto!("conveyor_etl.source");
}

pub mod transform {
    tonic::include_proto!("conveyor_etl.transform");
}
