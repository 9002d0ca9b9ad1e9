//! Object store clients: S3, Google Cloud Storage, Azure, and read-only HTTP.
//!
//! Unset settings come from each cloud's standard environment variables.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Result};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::client::{HttpConnector, ReqwestConnector};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::http::HttpBuilder;
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, ObjectStore, RetryConfig};
use url::Url;

use crate::aws::Role;
use crate::environment::{Cloud, Environment};
use crate::settings::{StoreOptions, certificates, keys};
use crate::transport::Connector;
use crate::{codes, identity, profile};

/// A Google service account with OAuth disabled.
const NO_ACCOUNT: &str = r#"{"disable_oauth":true,"client_email":"","private_key":"","private_key_id":""}"#;

/// The kind of store that a URL refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// S3 and compatible stores.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
    /// A plain HTTP file server.
    Http,
}

impl Kind {
    pub(crate) fn of(scheme: &str) -> Option<Self> {
        Some(match scheme {
            "s3" | "s3a" => Kind::S3,
            "gs" => Kind::Google,
            "az" | "adl" | "azure" | "abfs" | "abfss" => Kind::Azure,
            "http" | "https" => Kind::Http,
            _ => return None,
        })
    }
}

/// The inputs for building a client.
pub(crate) struct Client<'a> {
    /// The URL without its path; for `https://` stores, the whole URL.
    pub(crate) url: &'a Url,
    pub(crate) options: &'a StoreOptions,
    pub(crate) environment: &'a Environment,
    pub(crate) connector: Arc<dyn HttpConnector>,
    /// AWS roles to assume with the credentials that are found.
    pub(crate) roles: Vec<Role>,
    /// Replaces all other credentials of S3.
    pub(crate) provider: Option<AwsCredentialProvider>,
    key: Option<String>,
    secret: Option<String>,
}

impl<'a> Client<'a> {
    /// Takes the settings and resolves their secrets.
    /// Fails if a secret cannot be resolved.
    pub(crate) fn new(
        url: &'a Url,
        options: &'a StoreOptions,
        secrets: &dyn Secrets,
        environment: &'a Environment,
    ) -> Result<Self> {
        let (key, secret) = keys(options, secrets)?;
        let connector = Arc::new(ReqwestConnector::default());
        Ok(Self { url, options, environment, connector, roles: Vec::new(), provider: None, key, secret })
    }

    /// Makes the client.
    /// Fails with `BadInput` for settings that the store refuses.
    pub(crate) fn build(&self, kind: Kind) -> Result<Arc<dyn ObjectStore>> {
        match kind {
            Kind::S3 => Ok(Arc::new(self.s3()?)),
            Kind::Google => self.google(),
            Kind::Azure => self.azure(),
            Kind::Http => {
                let http = self.network("", Some(self.url.as_str()))?;
                let builder = HttpBuilder::new().with_url(self.url.as_str()).with_client_options(http);
                let built =
                    builder.with_retry(self.retry()).with_http_connector(self.transport(None)).build();
                Ok(Arc::new(built.map_err(|e| self.refused(e))?))
            }
        }
    }

    fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default()
    }

    pub(crate) fn s3(&self) -> Result<AmazonS3> {
        let mut builder = AmazonS3Builder::new();
        for (name, value) in self.environment.of_cloud("AWS_") {
            match name.parse() {
                // A token belongs to the key that came with it.
                Ok(AmazonS3ConfigKey::Token) if self.key.is_some() => {}
                Ok(key) => builder = builder.with_config(key, value),
                Err(_) => {}
            }
        }
        if let Some(endpoint) = self.environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            builder = builder.with_metadata_endpoint(endpoint);
        }
        builder = match self.url.scheme() {
            "https" => builder.with_url(self.url.as_str()),
            _ => builder.with_bucket_name(self.host()),
        };
        if let Some(endpoint) = &self.options.endpoint {
            builder = builder.with_endpoint(endpoint).with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
        }
        if let Some(key) = &self.key {
            builder = builder.with_access_key_id(key);
        }
        if let Some(secret) = &self.secret {
            builder = builder.with_secret_access_key(secret);
        }
        let said = |key| builder.get_config_value(&key);
        let signs =
            !self.options.anonymous && said(AmazonS3ConfigKey::SkipSignature).is_none_or(|s| s != "true");
        let keys = [AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::SecretAccessKey];
        let has_region = self.options.region.is_some() || said(AmazonS3ConfigKey::Region).is_some();
        let mut roles = self.roles.clone();
        if signs && self.provider.is_none() && keys.into_iter().all(|key| said(key).is_none()) {
            builder = self.with_profile(builder, has_region, &mut roles)?;
        }
        if let Some(region) = &self.options.region {
            builder = builder.with_region(region);
        }
        if !signs {
            builder = builder.with_skip_signature(true);
        }
        let endpoint = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
        let endpoint = endpoint.or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
        let network = self.network("AWS_", endpoint.as_deref())?;
        let builder = builder.with_http_connector(self.transport(Some(Cloud::Aws)));
        let builder = builder.with_client_options(network).with_retry(self.retry());
        let builder = match self.provider.clone() {
            Some(provider) => builder.with_credentials(provider),
            None if signs => self.with_temporary_credentials(builder, roles)?,
            None => builder,
        };
        builder.build().map_err(|e| self.refused(e))
    }

    /// Uses a profile's keys if neither settings nor variables have any. An orchestrator-provided identity
    /// takes precedence over the default profile.
    fn with_profile(
        &self,
        mut builder: AmazonS3Builder,
        has_region: bool,
        roles: &mut Vec<Role>,
    ) -> Result<AmazonS3Builder> {
        const GIVEN: [&str; 3] = [
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ];
        let given = GIVEN.into_iter().any(|name| self.environment.get(name).is_some());
        if given && self.environment.get("AWS_PROFILE").is_none() {
            return Ok(builder);
        }
        let Some(profile) = profile::of(self.environment)? else { return Ok(builder) };
        if let (Some(key), Some(secret)) = (profile.key, profile.secret) {
            builder = builder.with_access_key_id(key).with_secret_access_key(secret);
        }
        if let Some((file, role)) = profile.web_identity {
            builder = builder
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, file)
                .with_config(AmazonS3ConfigKey::RoleArn, role);
        }
        roles.splice(..0, profile.roles);
        if let Some(token) = profile.token {
            builder = builder.with_token(token);
        }
        Ok(match profile.region.filter(|_| !has_region) {
            Some(region) => builder.with_region(region),
            None => builder,
        })
    }

    fn google(&self) -> Result<Arc<dyn ObjectStore>> {
        let mut builder = GoogleCloudStorageBuilder::new();
        if let Some(path) = self.environment.get("SERVICE_ACCOUNT") {
            builder = builder.with_service_account_path(path);
        }
        for (name, value) in self.environment.of_cloud("GOOGLE_") {
            if let Ok(key) = name.parse() {
                builder = builder.with_config(key, value);
            }
        }
        builder = builder.with_bucket_name(self.host());
        if let Some(endpoint) = &self.options.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        if let Some(secret) = &self.secret {
            builder = builder.with_service_account_key(secret);
        }
        let skips = builder.get_config_value(&GoogleConfigKey::SkipSignature);
        if self.options.anonymous || skips.is_some_and(|skips| skips == "true") {
            // Without any account, the client fetches instance credentials on writes, even if signing is
            // skipped.
            builder = builder.with_skip_signature(true).with_service_account_key(NO_ACCOUNT);
        }
        let endpoint = builder.get_config_value(&GoogleConfigKey::BaseUrl);
        let network = self.network("GOOGLE_", endpoint.as_deref())?;
        let builder = builder.with_http_connector(self.transport(Some(Cloud::Google)));
        let built = builder.with_client_options(network).with_retry(self.retry()).build();
        Ok(Arc::new(built.map_err(|e| self.refused(e))?))
    }

    fn azure(&self) -> Result<Arc<dyn ObjectStore>> {
        let mut builder = MicrosoftAzureBuilder::new();
        for (name, value) in self.environment.of_cloud("AZURE_") {
            if let Ok(key) = name.parse() {
                builder = builder.with_config(key, value);
            }
        }
        if let Some(endpoint) = self.environment.get("IDENTITY_ENDPOINT") {
            builder = builder.with_msi_endpoint(endpoint);
        }
        if let Some(key) = &self.key {
            builder = builder.with_account(key);
        }
        if let Some(endpoint) = &self.options.endpoint {
            builder = builder.with_endpoint(endpoint.clone());
        }
        builder = match (self.url.scheme(), self.url.username()) {
            ("https", _) => builder.with_url(self.url.as_str()),
            (_, "") => builder.with_container_name(self.host()),
            (_, container) => self.of_account(builder, container),
        };
        if let Some(secret) = &self.secret {
            builder = builder.with_access_key(secret);
        }
        if self.options.anonymous {
            builder = builder.with_skip_signature(true);
        }
        let endpoint = builder.get_config_value(&AzureConfigKey::Endpoint);
        let network = self.network("AZURE_", endpoint.as_deref())?;
        let builder = builder.with_http_connector(self.transport(Some(Cloud::Azure)));
        let built = builder.with_client_options(network).with_retry(self.retry()).build();
        Ok(Arc::new(built.map_err(|e| self.refused(e))?))
    }

    /// `abfss://container@account.dfs.core.windows.net`, also in national clouds.
    fn of_account(&self, builder: MicrosoftAzureBuilder, container: &str) -> MicrosoftAzureBuilder {
        let (account, domain) = self.host().split_once('.').unwrap_or((self.host(), ""));
        let builder = builder.with_container_name(container).with_account(account);
        let domain = domain.trim_start_matches("dfs.").trim_start_matches("blob.");
        let told = builder.get_config_value(&AzureConfigKey::Endpoint).is_some();
        match domain {
            "" | "core.windows.net" => builder,
            "fabric.microsoft.com" => builder.with_use_fabric_endpoint(true),
            _ if told => builder,
            _ => builder.with_endpoint(format!("https://{account}.blob.{domain}")),
        }
    }

    pub(crate) fn transport(&self, cloud: Option<Cloud>) -> Connector {
        let may_be_asked =
            |cloud| identity::may_query(self.options.machine_identity, self.environment, cloud);
        let identity = cloud.is_some_and(may_be_asked);
        Connector { inner: self.connector.clone(), identity, retry_timeout: self.options.retry_timeout }
    }

    /// Network options from the environment (`AWS_PROXY_URL`, `AZURE_TIMEOUT`), overridden by the settings.
    pub(crate) fn network(&self, prefix: &'static str, endpoint: Option<&str>) -> Result<ClientOptions> {
        // Our HTTP layer applies its own timeouts, scaled by request size.
        let mut options = ClientOptions::new().with_timeout_disabled();
        let mut allowed = self.options.allow_http;
        if !prefix.is_empty() {
            for (name, value) in self.environment.of_cloud(prefix) {
                let name = &name[prefix.len()..];
                let Ok(key) = name.parse::<ClientConfigKey>() else { continue };
                allowed |= key == ClientConfigKey::AllowHttp && value.eq_ignore_ascii_case("true");
                options = options.with_config(key, value);
            }
        }
        let plain = endpoint.and_then(|e| Url::parse(e).ok()).filter(|e| e.scheme() == "http");
        if let Some(endpoint) = &plain
            && !allowed
            && !is_loopback(endpoint)
        {
            return Err(Error::bad_input(
                codes::PLAIN_HTTP,
                format!("{} is not encrypted", origin(endpoint)),
            )
            .help("use https; plain http is for servers on this machine, elsewhere set `allowHttp: true`"));
        }
        options = options.with_allow_http(allowed || plain.is_some());
        let bundle = self.environment.get("AWS_CA_BUNDLE").filter(|_| prefix == "AWS_");
        for certificate in certificates(self.options, bundle)? {
            options = options.with_root_certificate(certificate);
        }
        Ok(options)
    }

    /// Retries connection failures and 5xx responses until the retry timeout.
    fn retry(&self) -> RetryConfig {
        let backoff = BackoffConfig {
            init_backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(5),
            base: 2.0,
        };
        RetryConfig { backoff, max_retries: usize::MAX, retry_timeout: self.options.retry_timeout }
    }

    /// The client's own message may quote a key: only its settings are named.
    pub(crate) fn refused(&self, _: object_store::Error) -> Error {
        let store = format!("{}://{}", self.url.scheme(), self.host());
        Error::bad_input(codes::STORE_SETTINGS, format!("a client for `{store}` cannot be created from the settings")).help(
            "check `endpoint`, `region`, `accessKeyId` and `secretAccessKey`, or the corresponding environment variables",
        )
    }
}

fn origin(url: &Url) -> String {
    format!("{}://{}", url.scheme(), url.host_str().unwrap_or_default())
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(url::Host::Domain(name)) => name == "localhost",
        Some(url::Host::Ipv4(address)) => address.is_loopback(),
        Some(url::Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

#[cfg(test)]
#[path = "client/tests.rs"]
mod tests;
