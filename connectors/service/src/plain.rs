//! The plain gRPC services.

/// Until the plain protocol has its adapter, such services get the Flight calls and report them as unimplemented.
pub(crate) use crate::flight::Flight as Plain;
