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
    Attached { session: SessionId, search: Option<u64>, hello: Box<v1::SidecarHello>, outbox: Arc<Outbox> },
    /// It has sent a message.
    Said { session: SessionId, message: Box<v1::sidecar_message::Message> },
    /// The stream has ended.
    Detached { session: SessionId },
    /// An inquiry for a sidecar. `reply` is dropped if the sidecar cannot be asked, or its stream ends.
    Inquire { sidecar: String, inquiry: v1::Inquiry, reply: oneshot::Sender<v1::Reply> },
    /// A status query.
    Look(view::Question, oneshot::Sender<view::Answer>),
}
