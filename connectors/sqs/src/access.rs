//! How a queue is reached.

use conveyor_codecs::queue::Messages;
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_model::Result;
use conveyor_model::dataset::Dataset;
use conveyor_model::secret::SecretRef;
use conveyor_objects::StoreOptions;
use conveyor_objects::sqs::{Queue, queue_url};

#[derive(Clone, Settings)]
#[setting(operational)]
pub(crate) struct Access {
    /// The queue's URL. Requests go to its host.
    url: String,
    /// The region, if the URL names none.
    region: Option<String>,
    /// Access key id. By default credentials are found as for S3.
    access_key_id: Option<SecretRef>,
    /// Secret key.
    secret_access_key: Option<SecretRef>,
    /// The ARN of a role to assume.
    role_arn: Option<String>,
    /// Whether to use the machine's identity when there are no other credentials. By default only on machines that run in AWS.
    machine_identity: Option<bool>,
    /// Allows an unencrypted URL on another machine.
    #[setting(default = false)]
    allow_http: bool,
    /// PEM file of CA certificates to trust in addition to the system's.
    #[setting(kind = Path)]
    ca_cert: Option<String>,
}

impl Access {
    pub(crate) fn check(&self, messages: &Messages) -> Result<()> {
        if messages.format().has_schemas() {
            return Err(invalid("a message of SQS must be text").help("set `format` to `json` or `raw`"));
        }
        queue_url(&self.url).map(drop)
    }

    pub(crate) fn name(&self) -> &str {
        self.url.rsplit('/').next().unwrap_or_default()
    }

    pub(crate) fn dataset(&self) -> Dataset {
        let (namespace, name) = self.url.rsplit_once('/').unwrap_or_default();
        Dataset { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn is_fifo(&self) -> bool {
        self.url.ends_with(".fifo")
    }

    pub(crate) fn queue(&self) -> Result<Queue> {
        let Self {
            url,
            region,
            access_key_id,
            secret_access_key,
            role_arn,
            machine_identity,
            allow_http,
            ca_cert,
        } = self.clone();
        let options = StoreOptions {
            region,
            access_key_id,
            secret_access_key,
            machine_identity,
            allow_http,
            ca_cert,
            ..StoreOptions::default()
        };
        Queue::new(&url, &options, role_arn.as_deref())
    }
}

/// SQS writes most numbers as text.
pub(crate) fn number(value: &serde_json::Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}
