//! Controls whether a cloud's instance metadata service is queried when no other credentials are found.
//!
//! Object store clients do this by default, but outside a cloud that address is unreachable or answers
//! wrongly. It is therefore queried only if a setting, a variable or the kernel indicates a cloud instance,
//! and only briefly.

use std::error::Error as StdError;
use std::time::Duration;

use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use tokio::time::{sleep, timeout};

use crate::environment::{Cloud, Environment};

/// Hosts of the metadata services of AWS (also by IPv6), Google and Azure.
const HOSTS: [&str; 3] = ["169.254.169.254", "fd00:ec2::254", "metadata.google.internal"];
/// Timeout for one request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of attempts.
const TRIES: u32 = 3;
/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// There are no credentials, and querying the metadata service is not allowed.
#[derive(Debug, thiserror::Error)]
#[error("no credentials are set, and this machine does not appear to be in that cloud")]
struct NotAsked;

/// The metadata service did not respond.
#[derive(Debug, thiserror::Error)]
#[error("no credentials are set, and the cloud's metadata service returns no identity for this machine")]
struct Silent;

/// Whether the metadata service may be queried: decided by the setting, then variables, then the machine.
pub(crate) fn may_query(setting: Option<bool>, environment: &Environment, cloud: Cloud) -> bool {
    let (never, addresses): (_, &[_]) = match cloud {
        Cloud::Aws => {
            ("AWS_EC2_METADATA_DISABLED", &["AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_METADATA_ENDPOINT"])
        }
        Cloud::Google => ("NO_GCE_CHECK", &["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"]),
        Cloud::Azure => ("", &["IDENTITY_ENDPOINT", "AZURE_IDENTITY_ENDPOINT", "AZURE_MSI_ENDPOINT"]),
    };
    if let Some(said) = setting {
        return said;
    }
    !environment.is_true(never)
        && (addresses.iter().any(|name| environment.get(name).is_some()) || environment.is_machine_of(cloud))
}

/// Whether a request goes to a metadata service.
pub(crate) fn is_metadata_request(request: &HttpRequest) -> bool {
    let host = request.uri().host().unwrap_or_default();
    HOSTS.contains(&host.trim_start_matches('[').trim_end_matches(']'))
}

/// The error for a disallowed request to a metadata service.
pub(crate) fn refused() -> HttpError {
    // Errors of this kind are not retried.
    HttpError::new(HttpErrorKind::Unknown, NotAsked)
}

/// Queries a metadata service, for a few seconds at most.
pub(crate) async fn ask(client: &HttpClient, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    tracing::info!(
        host = request.uri().host(),
        "no credentials are set: requesting this machine's identity from the cloud"
    );
    for _ in 0..TRIES {
        match timeout(RESPONSE_TIMEOUT, client.execute(request.clone())).await {
            Ok(Ok(answer)) if !answer.status().is_server_error() => return Ok(answer),
            _ => sleep(RETRY_DELAY).await,
        }
    }
    Err(HttpError::new(HttpErrorKind::Unknown, Silent))
}

/// Why a client has no credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    /// None are configured.
    NotAsked,
    /// None are configured, and the metadata service did not respond.
    Silent,
}

/// Whether a request failed because of missing credentials.
pub(crate) fn missing(error: &(dyn StdError + 'static)) -> Option<Missing> {
    let mut next = Some(error);
    while let Some(cause) = next {
        // Some causes appear only in the outer error's text.
        let text = cause.to_string();
        if cause.is::<NotAsked>() || text.contains(&NotAsked.to_string()) {
            return Some(Missing::NotAsked);
        }
        if cause.is::<Silent>() || HOSTS.iter().any(|host| text.contains(host)) {
            return Some(Missing::Silent);
        }
        next = cause.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_variables_and_the_machine_say_whether_the_cloud_is_asked() {
        let machine = tempfile::tempdir().unwrap();
        std::fs::write(machine.path().join("sys_vendor"), "Amazon EC2\n").unwrap();
        let (here, elsewhere) = (Some(machine.path()), None);
        let asked = |setting, variables: &[(&str, &str)], machine| {
            may_query(setting, &Environment::of(variables, machine), Cloud::Aws)
        };
        assert!(!asked(None, &[], elsewhere));
        assert!(asked(None, &[], here));
        assert!(asked(Some(true), &[("AWS_EC2_METADATA_DISABLED", "true")], elsewhere));
        assert!(!asked(Some(false), &[], here));
        assert!(!asked(None, &[("AWS_EC2_METADATA_DISABLED", "true")], here));
        assert!(asked(None, &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1")], elsewhere));
    }
}
