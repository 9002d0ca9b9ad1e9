//! The credentials for a new connection. The library replaces a connection before its SASL session ends.

use conveyor_connector_sdk::oauth::{Token, TokenSource};
use conveyor_connector_sdk::tls::Tls;
use conveyor_model::{Error, Kind, Result};
use krafka::auth::{AuthConfig, AwsMskIamCredentials, OAuthBearerToken, TlsConfig};
use tokio::sync::OnceCell;

use crate::codes;
use crate::config::{Connection, Mechanism, Sasl, reveal};

/// Secrets and certificates are read for each connection, so that renewed ones are used. Tokens are cached.
#[derive(Default)]
pub(super) struct Logins {
    tokens: OnceCell<TokenSource>,
}

pub(super) struct Login {
    pub(super) auth: AuthConfig,
    token: Option<Token>,
}

impl Logins {
    /// Credentials that `worked` before may be renewed, so their failure can be retried.
    pub(super) async fn next(&self, settings: &Connection, worked: bool) -> Result<Login> {
        let (mut auth, mut token, mut tls) = (AuthConfig::plaintext(), None, settings.tls.clone());
        if let Some(sasl) = &settings.sasl {
            let expired = |error: Error| match worked && error.kind() != Kind::Unavailable {
                true => Error::unavailable(codes::KAFKA_LOGIN_EXPIRED, "the login cannot be renewed")
                    .because(error.to_string())
                    .help("renew the secret; its file is read again at each attempt"),
                false => error,
            };
            token = self.token(sasl).await.map_err(expired)?;
            let (user, password) = (&sasl.username, sasl.password.as_ref().map(reveal).transpose()?);
            let secret = token.as_ref().map(|token| token.value.to_string()).or(password).unwrap_or_default();
            auth = match sasl.mechanism {
                Mechanism::Plain => AuthConfig::sasl_plain(user, secret),
                Mechanism::ScramSha256 => AuthConfig::sasl_scram_sha256(user, secret),
                Mechanism::ScramSha512 => AuthConfig::sasl_scram_sha512(user, secret),
                Mechanism::Bearer => bearer(sasl, secret),
                Mechanism::MskIam => {
                    tls.get_or_insert_default();
                    iam(user, secret, sasl.region(&settings.brokers)?, sasl.role_arn.as_deref())
                        .await
                        .map_err(expired)?
                }
            };
        }
        if let Some(tls) = &tls {
            auth = auth.with_tls(certificates(tls)?);
        }
        Ok(Login { auth, token })
    }

    /// Forgets the token of a login that has failed, and takes it out of the broker's answer.
    pub(super) async fn failed(&self, login: &Login, error: Error) -> Error {
        let (Some(tokens), Some(token)) = (self.tokens.get(), &login.token) else { return error };
        if matches!(error.code(), codes::KAFKA_LOGIN | codes::KAFKA_LOGIN_EXPIRED) {
            tokens.refused(token).await;
        }
        let cause = error.cause_text().map(|cause| cause.replace(&*token.value, "TOKEN"));
        cause.into_iter().fold(error, Error::because)
    }

    async fn token(&self, sasl: &Sasl) -> Result<Option<Token>> {
        let Some(oauth) = &sasl.oauth else { return Ok(None) };
        self.tokens
            .get_or_try_init(|| async { TokenSource::new(oauth, false) })
            .await?
            .token()
            .await
            .map(Some)
    }
}

fn bearer(sasl: &Sasl, token: String) -> AuthConfig {
    let mut token = OAuthBearerToken::new(token);
    for (name, value) in &sasl.extensions {
        token = token.with_extension(name, value);
    }
    AuthConfig::sasl_oauthbearer_token(token)
}

/// Without a `key`, the process's own credentials.
async fn iam(key: &str, secret: String, region: &str, role: Option<&str>) -> Result<AuthConfig> {
    if !key.is_empty() {
        return Ok(AuthConfig::aws_msk_iam(key, secret, region));
    }
    let found = conveyor_objects::aws_role_credentials(region, role).await.map_err(|error| {
        Error::new(error.kind(), codes::KAFKA_LOGIN, "there are no AWS credentials for `AWS_MSK_IAM`")
            .because(error.cause_text().unwrap_or_else(|| error.message().to_owned()))
            .help(error.help_text().filter(|_| error.cause_text().is_none()).unwrap_or(
                "give the process a role, a profile or `AWS_*` variables, or set an access key as `username` and `password`",
            ))
    })?;
    let keys = AwsMskIamCredentials::new(&found.key_id, &found.secret_key, region);
    Ok(AuthConfig::aws_msk_iam_with_credentials(
        found.token.iter().fold(keys, AwsMskIamCredentials::with_session_token),
    ))
}

fn certificates(tls: &Tls) -> Result<TlsConfig> {
    // Called for its errors, which name the setting.
    tls.client_config()?;
    let config = match &tls.ca_cert {
        Some(path) => TlsConfig::new().with_ca_cert(path),
        None => TlsConfig::new().with_native_roots(),
    };
    let (Some(path), Some(key)) = (&tls.cert, &tls.key) else { return Ok(config) };
    Ok(config.with_client_cert_pem(std::fs::read(path).unwrap_or_default(), reveal(key)?.into_bytes()))
}
