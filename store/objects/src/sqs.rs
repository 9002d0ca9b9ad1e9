//! A client of Amazon SQS, with the credentials of S3. It serves the `sqs` connector and a bucket's notifications.

use std::time::Duration;

use conveyor_model::{Error, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpConnector as _, HttpRequestBody};
use serde_json::{Value, json};
use url::Url;

use crate::aws::Role;
use crate::client::Client;
use crate::{EnvSecrets, Environment, StoreOptions, codes, store_error};

/// Most messages in one request.
pub const BATCH: usize = 10;
/// Requests that are sent at once.
pub const CONCURRENCY: usize = 8;
/// Parts of the codes of errors that pass.
const TRANSIENT: [&str; 4] = ["Throttl", "OverLimit", "ExpiredToken", "RequestExpired"];

/// One queue.
pub struct Queue {
    url: Url,
    endpoint: String,
    region: String,
    credentials: Option<AwsCredentialProvider>,
    http: HttpClient,
}

/// Parses a queue's URL.
pub fn queue_url(text: &str) -> Result<Url> {
    let is_queue = |url: &Url| {
        ["http", "https"].contains(&url.scheme()) && url.username().is_empty() && !url.path().ends_with('/')
    };
    Url::parse(text).ok().filter(is_queue).ok_or_else(|| {
        Error::bad_input(codes::SETTINGS_INVALID, "this is not the URL of an SQS queue")
            .help("write `https://sqs.REGION.amazonaws.com/ACCOUNT/NAME`")
    })
}

/// The region in `sqs.REGION.…`, also behind the name of a VPC endpoint, or in the old `REGION.queue.amazonaws.com`.
fn region_of(host: &str) -> Option<&str> {
    let labels: Vec<&str> = host.split('.').collect();
    labels.windows(2).find_map(|pair| match pair {
        ["sqs" | "sqs-fips", region] | [region, "queue"] => {
            Some(*region).filter(|name| name.ends_with(char::is_numeric))
        }
        _ => None,
    })
}

/// The message in the envelope that SNS adds, if the body is one.
pub fn sns_message(body: &str) -> Option<String> {
    let envelope: Value =
        serde_json::from_str(Some(body).filter(|body| body.contains("\"TopicArn\""))?).ok()?;
    let is_envelope = envelope["Type"] == "Notification" && envelope["TopicArn"].is_string();
    envelope["Message"].as_str().filter(|_| is_envelope).map(str::to_owned)
}

/// Whether an entry under `Failed` may succeed later.
pub fn is_transient(failed: &Value) -> bool {
    failed["SenderFault"] != true
        || failed["Code"].as_str().is_some_and(|code| TRANSIENT.iter().any(|part| code.contains(part)))
}

impl Queue {
    /// Makes the client. Endpoint and region follow from the URL where possible; `role` is the ARN of a role to assume.
    pub fn new(url: &str, options: &StoreOptions, role: Option<&str>) -> Result<Self> {
        let (url, environment) = (queue_url(url)?, Environment::of_process());
        let endpoint = format!("{}/", url.origin().ascii_serialization());
        let region =
            url.domain().and_then(region_of).or(options.region.as_deref()).or(environment.get("AWS_REGION"));
        let region = region.or(environment.get("AWS_DEFAULT_REGION")).unwrap_or("us-east-1").to_owned();
        let options = StoreOptions {
            region: Some(region.clone()),
            endpoint: Some(endpoint.clone()),
            ..options.clone()
        };
        // No request goes to this bucket.
        let bucket = Url::parse("s3://credentials").expect("it is a URL");
        let mut client = Client::new(&bucket, &options, &EnvSecrets, &environment)?;
        client.roles.extend(role.map(|arn| Role { arn: arn.to_owned(), session: None, external_id: None }));
        let http = client
            .transport(None)
            .connect(&client.network("AWS_", Some(&endpoint))?)
            .map_err(|e| client.refused(e))?;
        let credentials = (!options.anonymous).then_some(client.s3()?.credentials().clone());
        Ok(Self { url, endpoint, region, credentials, http })
    }

    /// The error for a request or an entry that may succeed later.
    pub fn unavailable(&self, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
        Error::unavailable(codes::SQS_UNAVAILABLE, "SQS is not available")
            .because(cause)
            .in_split(&self.url)
            .help("check the queue's URL and the network")
    }

    /// The error for a request or an entry that SQS does not allow.
    pub fn refused(&self, action: &str, why: String) -> Error {
        let help = format!(
            "check the queue's URL, the credentials, and the permission `sqs:{}`",
            action.trim_end_matches("Batch")
        );
        Error::bad_input(codes::SQS_REFUSED, format!("SQS refused `{action}`"))
            .because(why)
            .in_split(&self.url)
            .help(help)
    }

    /// Sends one request, without retries.
    pub async fn call(&self, action: &str, mut body: Value) -> Result<Value> {
        body["QueueUrl"] = self.url.as_str().into();
        let mut request = http::Request::post(&self.endpoint)
            .header("content-type", "application/x-amz-json-1.0")
            .header("x-amz-target", format!("AmazonSQS.{action}"))
            .body(HttpRequestBody::from(body.to_string()))
            .map_err(|e| self.refused(action, e.to_string()))?;
        if let Some(provider) = &self.credentials {
            let credential = provider.get_credential().await.map_err(|error| store_error(error, "s3://"))?;
            AwsAuthorizer::new(&credential, "sqs", &self.region).authorize(&mut request, None);
        }
        let response = self.http.execute(request).await.map_err(|e| self.unavailable(e))?;
        let (status, bytes) =
            (response.status(), response.into_body().bytes().await.map_err(|e| self.unavailable(e))?);
        if status.is_success() {
            return serde_json::from_slice(&bytes).map_err(|e| self.unavailable(e));
        }
        let why = format!("{status} {:.300}", String::from_utf8_lossy(&bytes));
        let passes =
            status.is_server_error() || status == 429 || TRANSIENT.iter().any(|code| why.contains(code));
        Err(if passes { self.unavailable(why) } else { self.refused(action, why) })
    }

    /// All attributes of the queue.
    pub async fn attributes(&self) -> Result<Value> {
        let answer = self.call("GetQueueAttributes", json!({"AttributeNames": ["All"]})).await?;
        answer.get("Attributes").cloned().ok_or_else(|| self.unavailable("the answer has no attributes"))
    }

    /// Receives messages, and hides them from other consumers for `lease`.
    pub async fn receive(&self, max: usize, wait_seconds: u64, lease: Duration) -> Result<Vec<Value>> {
        let request = json!({
            "MaxNumberOfMessages": max.min(BATCH),
            "WaitTimeSeconds": wait_seconds,
            "VisibilityTimeout": lease.as_secs(),
            "AttributeNames": ["All"],
            "MessageAttributeNames": ["All"],
        });
        let mut answer = self.call("ReceiveMessage", request).await?;
        Ok(answer.get_mut("Messages").and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default())
    }

    /// Deletes messages, or hides them for another `lease`. An outdated handle is skipped: its message returns with a new one.
    pub async fn settle(&self, handles: &[String], lease: Option<Duration>) -> Result<()> {
        let requests: Vec<_> = handles.chunks(BATCH).map(|some| self.settle_batch(some, lease)).collect();
        stream::iter(requests).buffer_unordered(4 * CONCURRENCY).try_collect().await
    }

    async fn settle_batch(&self, handles: &[String], lease: Option<Duration>) -> Result<()> {
        let action = if lease.is_some() { "ChangeMessageVisibilityBatch" } else { "DeleteMessageBatch" };
        let mut entries = Vec::from_iter(
            handles
                .iter()
                .zip(0..)
                .map(|(handle, id)| json!({"Id": id.to_string(), "ReceiptHandle": handle})),
        );
        if let Some(lease) = lease {
            entries.iter_mut().for_each(|entry| entry["VisibilityTimeout"] = lease.as_secs().into());
        }
        // Among thousands of requests one often fails, and the caller would repeat them all.
        let mut attempt = 0;
        loop {
            let done = self.call(action, json!({"Entries": entries})).await.and_then(|answer| {
                let failed =
                    answer["Failed"].as_array().into_iter().flatten().find(|entry| is_transient(entry));
                failed.map_or(Ok(()), |entry| Err(self.unavailable(entry.to_string())))
            });
            if done.is_ok() || attempt == 3 {
                return done;
            }
            tokio::time::sleep(crate::aws::RETRY.delay(attempt)).await;
            attempt += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_region_follows_from_the_host() {
        for host in [
            "sqs.eu-west-1.amazonaws.com",
            "eu-west-1.queue.amazonaws.com",
            "vpce-1.sqs.eu-west-1.vpce.amazonaws.com",
        ] {
            assert_eq!(super::region_of(host), Some("eu-west-1"));
        }
        assert_eq!(super::region_of("sqs.example.com"), None);
    }
}
