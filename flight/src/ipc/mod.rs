//! Rows as Arrow IPC messages: encoding without copies, and decoding of what other processes send.

mod check;
mod compact;
mod decode;
mod deep;
mod encode;
#[cfg(test)]
mod tests;
mod text;

pub(crate) use check::Limits;
pub(crate) use decode::{Decoder, schema_of};
pub(crate) use deep::root_as_message;
pub(crate) use encode::{Encoder, Message, schema_message};
