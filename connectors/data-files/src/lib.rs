//! What file and table connectors share: encoders of binary formats, Avro containers, partitioning, spilling, and the pruning and checking of Parquet.

pub mod avro;
pub mod codes;
pub mod encode;
pub mod parquet;
pub mod partition;
pub mod reconcile;
pub mod spill;
