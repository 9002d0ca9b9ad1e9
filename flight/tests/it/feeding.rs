//! Any Flight client can feed a source and gets acknowledgements; a hostile one does no harm.

use std::sync::Arc;
use std::time::Duration;

use crate::support::clients::{client, put, rows, setup, without_words};
use crate::support::{Process, settings};
use arrow_array::{ArrayRef, RecordBatch, StringArray};
use arrow_flight::flight_service_client::FlightServiceClient;
use arrow_flight::{Criteria, FlightData, PutResult};
use arrow_ipc::CompressionType;
use arrow_ipc::writer::IpcWriteOptions;
use futures::{FutureExt, StreamExt, TryStreamExt};
use tokio::sync::Semaphore;
use tonic::Code;
use tonic::transport::Channel;

#[tokio::test]
async fn rows_are_acknowledged_in_order_once_they_are_committed() {
    let mut setup = setup().await;
    let codecs = [None, Some(CompressionType::LZ4_FRAME), Some(CompressionType::ZSTD)];
    for codec in codecs {
        let options = IpcWriteOptions::default().try_with_compression(codec).unwrap();
        setup.buffer.taken.lock().clear();
        let texts: ArrayRef = Arc::new(StringArray::from(vec!["same"; 5000]));
        let batches = [1, 2, 3].map(|n| RecordBatch::try_from_iter([("t", texts.slice(n, 4000))]).unwrap());
        let data = put(batches.to_vec(), &["p", "in"], options);
        let mut answers = setup.client.do_put(futures::stream::iter(data)).await.unwrap().into_inner();
        setup.buffer.until(3).await;
        assert_eq!(*setup.buffer.taken.lock(), batches);
        assert!(answers.next().now_or_never().is_none(), "nothing is committed yet");
        for epoch in [4, 4, 9] {
            setup.buffer.commit(epoch);
        }
        for epoch in [4, 4, 9] {
            let answer = answers.message().await.unwrap().unwrap();
            assert_eq!(answer.app_metadata, format!(r#"{{"epoch":{epoch}}}"#));
        }
        assert!(answers.message().await.unwrap().is_none());
    }
}

fn epoch_of(answer: Option<PutResult>) -> String {
    String::from_utf8(answer.expect("an answer").app_metadata.to_vec()).unwrap()
}

#[tokio::test]
async fn what_was_taken_is_answered_before_a_refusal_ends_the_stream() {
    let mut setup = setup().await;
    let batches = (0..8).map(|n| without_words(100 * n, 100)).collect();
    let mut data = put(batches, &["p", "in"], IpcWriteOptions::default());
    // The schema comes first, so this is the sixth batch. Two more follow.
    data[6].data_body = data[6].data_body.slice(..10);
    let mut answers = setup.client.do_put(futures::stream::iter(data)).await.unwrap().into_inner();
    setup.buffer.until(5).await;
    assert!(answers.next().now_or_never().is_none(), "nothing is committed yet");
    for epoch in 1..=5 {
        setup.buffer.commit(epoch);
        assert_eq!(epoch_of(answers.message().await.unwrap()), format!(r#"{{"epoch":{epoch}}}"#));
    }
    let refusal = answers.message().await.unwrap_err();
    assert!(
        refusal.code() == Code::InvalidArgument && refusal.message().contains("rows-unreadable"),
        "{refusal}"
    );
    assert_eq!(setup.buffer.taken.lock().len(), 5, "nothing behind the refusal is taken");
}

#[tokio::test]
async fn commits_are_answered_while_a_put_waits_for_room() {
    let mut setup = setup().await;
    // Room for one batch.
    setup.buffer.room.forget_permits(Semaphore::MAX_PERMITS - 1);
    let batches = [0, 100].map(|start| without_words(start, 100));
    let data = put(batches.to_vec(), &["p", "in"], IpcWriteOptions::default());
    let mut answers = setup.client.do_put(futures::stream::iter(data)).await.unwrap().into_inner();
    setup.buffer.until_asked(2).await;
    setup.buffer.commit(3);
    let answer = tokio::time::timeout(Duration::from_secs(30), answers.message()).await;
    assert_eq!(epoch_of(answer.expect("it waits for no room").unwrap()), r#"{"epoch":3}"#);
    setup.buffer.room.add_permits(1);
    setup.buffer.until(2).await;
    setup.buffer.commit(4);
    assert_eq!(epoch_of(answers.message().await.unwrap()), r#"{"epoch":4}"#);
    assert!(answers.message().await.unwrap().is_none());
}

#[tokio::test]
async fn a_producer_numbers_its_batches_and_is_told_so() {
    let mut setup = setup().await;
    let plain = || put(vec![without_words(0, 2)], &["p", "in", "till"], IpcWriteOptions::default());
    for (mut data, label) in [(plain(), ""), (plain(), "{}"), (plain(), r#"{"sequence":-1}"#), (plain(), "1")]
    {
        data.last_mut().unwrap().app_metadata = label.to_owned().into();
        let answers = setup.client.do_put(futures::stream::iter(data)).await.unwrap().into_inner();
        let status = answers.try_collect::<Vec<_>>().await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{label}: {status}");
    }
    let mut unnamed = put(vec![without_words(0, 2)], &["p", "in"], IpcWriteOptions::default());
    unnamed.last_mut().unwrap().app_metadata = r#"{"sequence":1}"#.into();
    let answers = setup.client.do_put(futures::stream::iter(unnamed)).await.unwrap().into_inner();
    assert_eq!(answers.try_collect::<Vec<_>>().await.unwrap_err().code(), Code::InvalidArgument);
    assert!(setup.buffer.taken.lock().is_empty());
    let mut data = plain();
    data.last_mut().unwrap().app_metadata = r#"{"sequence":7}"#.into();
    let mut answers = setup.client.do_put(futures::stream::iter(data.clone())).await.unwrap().into_inner();
    setup.buffer.until(1).await;
    assert_eq!(*setup.buffer.numbers.lock(), [(Some("till".to_owned()), Some(7))]);
    setup.buffer.commit(3);
    let answer = answers.message().await.unwrap().unwrap();
    assert_eq!(answer.app_metadata, r#"{"epoch":3,"sequence":7}"#);
    let mut answers = setup.client.do_put(futures::stream::iter(data)).await.unwrap().into_inner();
    setup.buffer.until(2).await;
    setup.buffer.commit(0);
    let answer = answers.message().await.unwrap().unwrap();
    assert_eq!(answer.app_metadata, r#"{"sequence":7}"#);
}

#[tokio::test]
async fn what_cannot_be_taken_is_an_error() {
    let mut setup = setup().await;
    let refuse = async |client: &mut FlightServiceClient<Channel>, data: Vec<FlightData>| match client
        .do_put(futures::stream::iter(data))
        .await
    {
        Ok(answers) => answers.into_inner().try_collect::<Vec<_>>().await.unwrap_err(),
        Err(status) => status,
    };
    let options = IpcWriteOptions::default;
    for path in [&["p", "out"][..], &["p", "a"], &["q", "in"], &["p"], &[]] {
        let status = refuse(&mut setup.client, put(vec![rows(0, 2)], path, options())).await;
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    }
    for (source, word) in [("far", "grpc://c:1"), ("soon", "ask again")] {
        let status = refuse(&mut setup.client, put(vec![rows(0, 2)], &["p", source], options())).await;
        assert!(status.code() == Code::Unavailable && status.message().contains(word), "{status}");
    }
    let good = || put(vec![rows(0, 200)], &["p", "in"], options());
    let mut cut = good();
    let last = cut.last_mut().unwrap();
    last.data_body = last.data_body.slice(..10);
    let mut twice = good();
    twice.insert(1, FlightData { flight_descriptor: None, ..twice[0].clone() });
    let mut without = good();
    without[0].data_header = without.last().unwrap().data_header.clone();
    for data in [cut, twice, without] {
        let status = refuse(&mut setup.client, data).await;
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    }
    let mut long = good();
    long.last_mut().unwrap().data_body = vec![0; 257 << 20].into();
    let status = refuse(&mut setup.client, long).await;
    let told = status.message();
    assert!(told.contains("[message-too-large]") && told.contains("smaller batches"), "{status}");
    assert!(setup.buffer.taken.lock().is_empty());
    // A process that offers nothing says so.
    let other = Process::start("other", settings()).await;
    let status = client(&other).await.list_flights(Criteria::default()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
}

#[tokio::test]
async fn a_small_message_does_not_become_a_large_batch() {
    let mut setup = setup().await;
    // 100 MB of one letter are a few hundred kilobytes of LZ4.
    let text = "a".repeat(100 << 20);
    let column: ArrayRef = Arc::new(StringArray::from(vec![text]));
    for codec in [CompressionType::LZ4_FRAME, CompressionType::ZSTD] {
        let options = IpcWriteOptions::default().try_with_compression(Some(codec)).unwrap();
        let batch = RecordBatch::try_from_iter([("t", column.clone())]).unwrap();
        let mut data = put(vec![batch], &["p", "in"], options);
        for lie in [false, true] {
            if lie {
                // The size before each compressed buffer is made small.
                let message = data.last_mut().unwrap();
                let mut body = message.data_body.to_vec();
                let size = (100_u64 << 20).to_le_bytes();
                let at = body.windows(8).position(|w| w == size).unwrap();
                body[at..at + 8].copy_from_slice(&1000_u64.to_le_bytes());
                message.data_body = body.into();
            }
            let answers = setup.client.do_put(futures::stream::iter(data.clone())).await;
            let status = answers.unwrap().into_inner().try_collect::<Vec<_>>().await.unwrap_err();
            assert_eq!(status.code(), Code::InvalidArgument, "{status}");
        }
    }
    assert!(setup.buffer.taken.lock().is_empty());
}
