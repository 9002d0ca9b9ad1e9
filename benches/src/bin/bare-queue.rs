//! The other side of `benches/systems/queues.py`: plain loops on the client crates, which neither parse nor checkpoint.
//!
//! `bare-queue URL NAME send FILE` publishes each line with an id, and waits for all confirmations.
//! `bare-queue URL NAME receive COUNT` acknowledges what it receives; `read` is the same for NATS without acknowledgements.

use anyhow::{Context, Result, bail, ensure};
use async_nats::jetstream::{self, consumer::pull};
use futures::StreamExt as _;
use futures::future::try_join_all;
use lapin::options::{BasicAckOptions, BasicPublishOptions};
use lapin::{BasicProperties, Connection};

/// Messages in flight.
const WINDOW: usize = 4096;

#[tokio::main]
async fn main() -> Result<()> {
    let [_, url, name, verb, what] = &Vec::from_iter(std::env::args())[..] else {
        bail!("usage: bare-queue URL NAME VERB FILE|COUNT")
    };
    let (text, count) =
        if verb == "send" { (std::fs::read_to_string(what)?, 0) } else { (String::new(), what.parse()?) };
    let lines = Vec::from_iter(text.lines().enumerate());
    if url.starts_with("nats") {
        nats(url, name, verb, &lines, count).await
    } else {
        rabbitmq(url, name, &lines, count).await
    }
}

async fn nats(url: &str, name: &str, verb: &str, lines: &[(usize, &str)], count: usize) -> Result<()> {
    let client = async_nats::connect(url).await?;
    let context = jetstream::new(client.clone());
    for window in lines.chunks(WINDOW) {
        let mut answers = Vec::new();
        for (id, line) in window {
            let message = jetstream::message::PublishMessage::build()
                .payload(line.to_string().into())
                .message_id(format!("{id:038}"));
            answers.push(context.send_publish(name.to_owned(), message).await?);
        }
        for answer in answers {
            answer.await?;
        }
    }
    if count == 0 {
        return Ok(());
    }
    let config = match verb {
        "read" => pull::Config {
            ack_policy: jetstream::consumer::AckPolicy::None,
            memory_storage: true,
            ..Default::default()
        },
        _ => {
            pull::Config { durable_name: Some("bare".to_owned()), max_ack_pending: -1, ..Default::default() }
        }
    };
    let consumer = context.create_consumer_on_stream(config, name).await?;
    let mut messages = consumer.stream().max_messages_per_batch(WINDOW).messages().await?;
    for left in (0..count).rev() {
        let message = messages.next().await.context("the stream has ended")??;
        if verb != "read" {
            if left > 0 { message.ack().await } else { message.double_ack().await }
                .map_err(anyhow::Error::from_boxed)?;
        }
    }
    Ok(())
}

async fn rabbitmq(url: &str, name: &str, lines: &[(usize, &str)], count: usize) -> Result<()> {
    let connection = Connection::connect(url, Default::default()).await?;
    let channel = connection.create_channel().await?;
    channel.confirm_select(Default::default()).await?;
    for window in lines.chunks(WINDOW) {
        let writes = window.iter().map(|(id, line)| {
            let properties =
                BasicProperties::default().with_delivery_mode(2).with_message_id(format!("{id:038}").into());
            channel.basic_publish(
                "".into(),
                name.into(),
                BasicPublishOptions { mandatory: true, immediate: false },
                line.as_bytes(),
                properties,
            )
        });
        for answer in try_join_all(writes).await? {
            ensure!(answer.await?.is_ack(), "a message was rejected");
        }
    }
    if count > 0 {
        channel.basic_qos(WINDOW as u16, Default::default()).await?;
        let mut deliveries =
            channel.basic_consume(name.into(), "".into(), Default::default(), Default::default()).await?;
        for left in (0..count).rev() {
            let delivery = deliveries.next().await.context("the consumer was cancelled")??;
            if left % (WINDOW / 4) == 0 {
                delivery.ack(BasicAckOptions { multiple: true }).await?;
            }
        }
    }
    Ok(connection.close(200, "".into()).await?)
}
