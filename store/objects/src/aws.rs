//! AWS credentials: the kinds that `object_store` lacks, and access for services other than S3.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::retry::RetryPolicy;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use object_store::CredentialProvider;
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey as Key, AwsAuthorizer, AwsCredential, AwsCredentialProvider,
};
use object_store::client::{HttpClient, HttpConnector as _, HttpRequest, HttpRequestBody};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use url::Url;

use crate::client::Client;
use crate::{EnvSecrets, Environment, StoreOptions, store_error};

/// How long credentials are reused. Their issuers replace them at least five minutes before they expire.
const REUSE: Duration = Duration::from_secs(60);
pub(crate) const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_secs(5));
/// The credential agents of ECS and EKS, which have no TLS.
const AGENTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];

type Credential = Arc<AwsCredential>;
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The current credentials, found as for an S3 bucket in `region` that has no keys in its settings.
///
/// # Errors
/// If there are none, or the service that issues them fails.
pub async fn aws_credentials(region: &str) -> Result<Arc<AwsCredential>> {
    aws_role_credentials(region, None).await
}

/// Like [`aws_credentials`], after assuming the role with this ARN. All callers share the result for a minute.
pub async fn aws_role_credentials(region: &str, role: Option<&str>) -> Result<Arc<AwsCredential>> {
    static SHARED: Mutex<BTreeMap<(String, Option<String>), Cache>> = Mutex::new(BTreeMap::new());
    let cell = SHARED.lock().entry((region.to_owned(), role.map(str::to_owned))).or_default().current();
    let fetch = || async {
        // No request goes to this bucket.
        let (url, environment) =
            (Url::parse("s3://credentials").expect("it is a URL"), Environment::of_process());
        let options = StoreOptions { region: Some(region.to_owned()), ..StoreOptions::default() };
        let mut client = Client::new(&url, &options, &EnvSecrets, &environment)?;
        client.roles.extend(role.map(|arn| Role { arn: arn.to_owned(), session: None, external_id: None }));
        client.s3()?.credentials().get_credential().await.map_err(|error| store_error(error, "s3://"))
    };
    cell.get_or_try_init(fetch).await.cloned()
}

/// A role to assume.
#[derive(Clone)]
pub(crate) struct Role {
    pub(crate) arn: String,
    pub(crate) session: Option<String>,
    pub(crate) external_id: Option<String>,
}

#[derive(Default)]
struct Cache(Option<(Instant, Arc<OnceCell<Credential>>)>);

impl Cache {
    fn current(&mut self) -> Arc<OnceCell<Credential>> {
        self.0.take_if(|(since, _)| since.elapsed() >= REUSE);
        self.0.get_or_insert_with(|| (Instant::now(), Arc::default())).1.clone()
    }
}

enum Issuer {
    Container { token: Option<String> },
    Sts { caller: AwsCredentialProvider, role: Role, region: String },
}

struct Temporary {
    issuer: Issuer,
    url: String,
    http: HttpClient,
    retry_timeout: Duration,
    cache: Mutex<Cache>,
}

impl Client<'_> {
    /// Adds the credentials of a container without a token file, and assumes `roles` in order.
    pub(crate) fn with_temporary_credentials(
        &self,
        mut builder: AmazonS3Builder,
        roles: Vec<Role>,
    ) -> Result<AmazonS3Builder> {
        let value = |key: Key| builder.get_config_value(&key);
        let region = value(Key::Region).unwrap_or_else(|| "us-east-1".to_owned());
        let sts = value(Key::StsEndpoint).unwrap_or_else(|| sts_endpoint(&region));
        let preferred = [
            Key::AccessKeyId,
            Key::WebIdentityTokenFile,
            Key::ContainerCredentialsRelativeUri,
            Key::ContainerAuthorizationTokenFile,
        ];
        let container = value(Key::ContainerCredentialsFullUri)
            .filter(|_| preferred.into_iter().all(|key| value(key).is_none()));
        builder = builder.with_config(Key::StsEndpoint, &sts);
        if let Some(url) = container {
            let token = self.environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned);
            builder = builder.with_credentials(self.temporary(Issuer::Container { token }, &url)?);
        }
        for role in roles {
            // A directory bucket's client would return the credentials of its session.
            let caller = builder.clone().with_s3_express(false).build().map_err(|e| self.refused(e))?;
            let issuer = Issuer::Sts { caller: caller.credentials().clone(), role, region: region.clone() };
            builder = builder.with_credentials(self.temporary(issuer, &sts)?);
        }
        Ok(builder)
    }

    fn temporary(&self, issuer: Issuer, url: &str) -> Result<AwsCredentialProvider> {
        let url = Url::parse(url).map_err(|error| self.refused(failed(error.into())))?;
        let options = match url.host_str().is_some_and(|host| AGENTS.contains(&host)) {
            true => self.network("AWS_", None)?.with_allow_http(true),
            false => self.network("AWS_", Some(url.as_str()))?,
        };
        let http = self.transport(None).connect(&options).map_err(|e| self.refused(e))?;
        let retry_timeout = self.options.retry_timeout;
        Ok(Arc::new(Temporary { issuer, url: url.into(), http, retry_timeout, cache: Mutex::default() }))
    }
}

fn sts_endpoint(region: &str) -> String {
    format!("https://sts.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
}

fn failed(source: Cause) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source }
}

impl Temporary {
    async fn request(&self) -> Result<HttpRequest, Cause> {
        match &self.issuer {
            Issuer::Container { token } => {
                let request = token
                    .iter()
                    .fold(http::Request::get(&self.url), |of, token| of.header(AUTHORIZATION, token));
                Ok(request.body(HttpRequestBody::empty())?)
            }
            Issuer::Sts { caller, role, region } => {
                let caller = caller.get_credential().await?;
                let form = url::form_urlencoded::Serializer::new(String::new())
                    .extend_pairs([
                        ("Action", "AssumeRole"),
                        ("Version", "2011-06-15"),
                        ("RoleArn", role.arn.as_str()),
                    ])
                    .append_pair("RoleSessionName", role.session.as_deref().unwrap_or("conveyor"))
                    .extend_pairs(role.external_id.iter().map(|id| ("ExternalId", id)))
                    .finish();
                let request =
                    http::Request::post(&self.url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
                let mut request = request.body(HttpRequestBody::from(form))?;
                AwsAuthorizer::new(&caller, "sts", region).authorize(&mut request, None);
                Ok(request)
            }
        }
    }

    async fn fetch(&self) -> Result<Credential, Cause> {
        let began = Instant::now();
        let answer = loop {
            let answer = self.http.execute(self.request().await?).await;
            let is_final =
                answer.as_ref().is_ok_and(|of| !of.status().is_server_error() && of.status() != 429);
            if is_final || began.elapsed() >= self.retry_timeout {
                break answer?;
            }
            tokio::time::sleep(RETRY.delay_after(began.elapsed())).await;
        };
        let (status, body) = (answer.status(), answer.into_body().bytes().await?);
        let (text, json) = (
            String::from_utf8_lossy(&body),
            serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default(),
        );
        // The values in STS's XML have no characters that need escaping.
        let field = |name: &str| {
            let element = || Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
            let value = json[name].as_str().or_else(element)?.trim();
            value.bytes().all(|byte| byte.is_ascii_graphic()).then(|| value.to_owned())
        };
        match (field("AccessKeyId"), field("SecretAccessKey")) {
            (Some(key_id), Some(secret_key)) if status.is_success() => Ok(Arc::new(AwsCredential {
                key_id,
                secret_key,
                token: field("SessionToken").or_else(|| field("Token")),
            })),
            _ => Err(format!(
                "no credentials for {self:?}, status code: {status} {:.60}",
                field("Code").unwrap_or_default()
            )
            .into()),
        }
    }
}

impl std::fmt::Debug for Temporary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.issuer {
            Issuer::Container { .. } => f.write_str("the container"),
            Issuer::Sts { role, .. } => write!(f, "the role {}", role.arn),
        }
    }
}

#[async_trait]
impl CredentialProvider for Temporary {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Credential> {
        let cell = self.cache.lock().current();
        cell.get_or_try_init(|| self.fetch()).await.cloned().map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use object_store::path::Path;

    use super::*;
    use crate::tests::{Nowhere, answer};

    /// Looks at an object twice, and returns the path of each request with the key or token that it has.
    async fn identities(config: &str, variables: &[(&str, &str)]) -> Result<Vec<String>> {
        let (file, seen) = (tempfile::NamedTempFile::new().unwrap(), Arc::new(Mutex::new(Vec::new())));
        std::fs::write(file.path(), config).unwrap();
        let all = seen.clone();
        let nowhere = Nowhere::new(move |request, _| {
            let who = request.headers()[AUTHORIZATION].to_str().unwrap().split('/').next().unwrap();
            all.lock().push(format!("{} {}", request.uri().path(), who.rsplit('=').next().unwrap()));
            let body = match request.uri().path() {
                "/sts" => "<AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>",
                "/agent" => r#"{"AccessKeyId": "TASK", "SecretAccessKey": "s", "Token": "t"}"#,
                _ => return answer(404, &[]),
            };
            Ok(answer(200, &[])?.map(|_| bytes::Bytes::from(body).into()))
        });
        let common = [
            ("AWS_CONFIG_FILE", file.path().to_str().unwrap()),
            ("AWS_ENDPOINT_URL_STS", "http://127.0.0.1:9/sts"),
        ];
        let settings = serde_json::json!({"endpoint": "http://127.0.0.1:9", "machineIdentity": false});
        let store = nowhere.store("s3://b", &settings, &[&common[..], variables].concat())?;
        for _ in 0..2 {
            store.look(&Path::from("x")).await.unwrap();
        }
        Ok(seen.lock().clone())
    }

    #[tokio::test(start_paused = true)]
    async fn the_configured_identity_is_used_or_refused() {
        let role = "[default]\nrole_arn=r\nsource_profile=base\n[profile base]\naws_access_key_id=BASE\naws_secret_access_key=s";
        let empty = [("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")];
        assert_eq!(identities(role, &empty).await.unwrap(), ["/sts BASE", "/b/x ROLE", "/b/x ROLE"]);
        let agent = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:9/agent"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "TOKEN"),
        ];
        assert_eq!(identities("", &agent).await.unwrap(), ["/agent TOKEN", "/b/x TASK", "/b/x TASK"]);
        for config in ["[default]\nsso_session=x", "[default]\nrole_arn=r\nsource_profile=default"] {
            assert_eq!(identities(config, &[]).await.unwrap_err().code(), "aws-profile");
        }
        assert_eq!(sts_endpoint("cn-north-1"), "https://sts.cn-north-1.amazonaws.com.cn");
    }
}
