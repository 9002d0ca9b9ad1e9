//! The error codes of this crate. They are stable: scripts rely on them.

/// RabbitMQ refused the login or a request, or the queue or exchange does not exist. (input)
pub(crate) const RABBITMQ_REFUSED: &str = "rabbitmq-refused";
/// RabbitMQ cannot be reached, or does not accept messages at the moment. (unavailable)
pub(crate) const RABBITMQ_UNAVAILABLE: &str = "rabbitmq-unavailable";
