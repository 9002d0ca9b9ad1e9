//! Inputs to the leader's control loop.

use std::sync::Arc;

use conveyor_proto::v1;
use tokio::sync::oneshot;

use crate::controller::view;
use crate::sidecars::Outbox;
use crate::sidecars::fleet::SessionId;

/// An input to the control loop.
pub(crate) enum Input {
    /// A sidecar has connected.
    Attached { session: SessionId, hello: Box<v1::SidecarHello>, outbox: Arc<Outbox> },
    /// It has sent a message.
    Said { session: SessionId, message: Box<v1::sidecar_message::Message> },
    /// The stream has ended.
    Detached { session: SessionId },
    /// A status query.
    Look(view::Question, oneshot::Sender<view::Answer>),
}
