//! Converts file system and object store errors into ours, with a location, cause and suggested fix.

use conveyor_model::{Error, cause};

use crate::codes;
use crate::identity::{self, Missing};

/// Converts an object store error. `url` names the object.
pub fn store_error(error: object_store::Error, url: &str) -> Error {
    use object_store::Error as E;
    use object_store::path::Error::{BadSegment, NonUnicode};
    match error {
        E::Precondition { .. } => file_changed(url),
        E::InvalidPath { source: BadSegment { path, .. } | NonUnicode { path, .. } } => Error::bad_input(
            codes::FILE_NAME_UNUSABLE,
            format!("the path {path:?} contains characters that are not allowed in a file name"),
        )
        .in_split(url)
        .help("rename the file, or move it out of the folder: it prevents the folder from being listed"),
        E::Generic { store: "LocalFileSystem", source } => local_error(source, url),
        // A failed listing gives the reason only in its response body.
        _ if !url.starts_with("file:") && names_a_bucket(&error) => Error::bad_input(
            codes::BUCKET_NOT_FOUND,
            "the bucket or container does not exist at this endpoint",
        )
        .help("create it, or check its name and `endpoint`")
        .because(cause::shown(&error))
        .in_split(url),
        E::NotFound { .. } => not_found(url),
        _ => remote_error(&error, url),
    }
}

/// The error for a missing file or folder.
pub fn not_found(url: &str) -> Error {
    Error::bad_input(codes::FILE_NOT_FOUND, "the file or folder does not exist")
        .in_split(url)
        .help("check the path; a relative one is resolved against the working directory of the process that uses it: \
         `conveyorctl run`, or the routers and sidecars of a cluster")
}

fn remote_error(error: &object_store::Error, url: &str) -> Error {
    use object_store::Error as E;
    if let Some(missing) = identity::missing(error) {
        return no_credentials(missing, url).because(cause::shown(error)).in_split(url);
    }
    let status = cause::status(error);
    let told = match error {
        E::PermissionDenied { .. } | E::Unauthenticated { .. } => {
            Error::bad_input(codes::STORE_DENIED, "the server does not allow this with these credentials").help(
                "check `accessKeyId` and `secretAccessKey` (or the cloud's environment variables) and their permissions",
            )
        }
        E::NotSupported { .. } => {
            Error::bad_input(codes::STORE_NOT_ABLE, "the server does not support a required operation").help(
                "files are read in ranges: a server of https:// files must answer requests with a `Range`",
            )
        }
        _ if cause::shown(error).contains("certificate") => {
            Error::bad_input(codes::STORE_UNTRUSTED, "the server's certificate is not trusted").help(
                "if it is the right server, set `caCert` or SSL_CERT_FILE to a PEM file with its CA certificate",
            )
        }
        _ if status.is_some_and(|s| (300..500).contains(&s) && !matches!(s, 408 | 429)) => {
            Error::bad_input(codes::STORE_REFUSED, "the server refuses the request")
                .help("check the path, `endpoint` and `region`")
        }
        _ => Error::unavailable(codes::STORE_UNAVAILABLE, "the server does not respond correctly").help(
            "check that it is running and that `endpoint` is right, then start again: the run resumes from the \
             last committed epoch",
        ),
    };
    told.because(cause::shown(error)).in_split(url)
}

/// Whether a "not found" response refers to the bucket rather than the object.
fn names_a_bucket(error: &object_store::Error) -> bool {
    let text = error.to_string();
    ["NoSuchBucket", "ContainerNotFound", "bucket does not exist"].iter().any(|name| text.contains(name))
}

/// The error for missing credentials, with advice in terms of the store's own tools.
fn no_credentials(missing: Missing, url: &str) -> Error {
    let variables = match url.split("://").next().unwrap_or_default() {
        "gs" => "GOOGLE_APPLICATION_CREDENTIALS, or log in with `gcloud auth application-default login`",
        scheme if scheme.starts_with("s3") => {
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a profile in ~/.aws/credentials"
        }
        _ => "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
    };
    let message = "there are no credentials for the object store";
    let (error, identity) = match missing {
        Missing::NotAsked => (
            Error::bad_input(codes::STORE_CREDENTIALS, message),
            "`machineIdentity: true` lets a cloud machine use its own role",
        ),
        Missing::Silent => (
            Error::unavailable(codes::STORE_CREDENTIALS, message),
            "the cloud returned no role for this machine",
        ),
    };
    error.help(format!(
        "set `accessKeyId` and `secretAccessKey`, or {variables}; for public data `anonymous: true`; {identity}"
    ))
}

fn local_error(source: Box<dyn std::error::Error + Send + Sync>, url: &str) -> Error {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(&*source);
    while let Some(c) = cause {
        if let Some(io) = c.downcast_ref::<std::io::Error>() {
            return io_error(std::io::Error::new(io.kind(), io.to_string()), url);
        }
        cause = c.source();
    }
    Error::runtime(codes::IO_FAILED, "a local file could not be read or written")
        .because(source)
        .in_split(url)
}

/// Converts a local file system error.
pub fn io_error(error: std::io::Error, url: &str) -> Error {
    use std::io::ErrorKind as K;
    let e = match error.kind() {
        K::NotFound => not_found(url),
        K::PermissionDenied | K::ReadOnlyFilesystem => {
            Error::bad_input(codes::FILE_NOT_ACCESSIBLE, "access to the file or folder is denied")
                .help("check the permissions of the user that runs the pipeline")
        }
        K::NotADirectory | K::IsADirectory => Error::bad_input(
            codes::PATH_INVALID,
            "the path names a file where a folder is needed, or the other way round",
        )
        .help("check the path: a part of it is a file, or the whole is a folder"),
        K::StorageFull | K::QuotaExceeded | K::FileTooLarge => {
            Error::exhausted(codes::DISK_FULL, "there is no space left to write")
                .help("free space and start again: nothing half-written is visible")
        }
        // EMFILE
        _ if error.raw_os_error() == Some(24) => {
            Error::runtime(codes::IO_FAILED, "the process has too many open files")
                .help("raise `ulimit -n`, or lower `parallelism`")
        }
        _ => Error::runtime(codes::IO_FAILED, "a local file could not be read or written")
            .help("check the disk that the path is on"),
    };
    e.because(error).in_split(url)
}

/// The error for a file that changed after it was listed or first read.
pub fn file_changed(url: &str) -> Error {
    Error::bad_input(codes::FILE_CHANGED, "the file was changed while it was read, or since it was read")
        .in_split(url)
        .help("write new files under new names, and set `follow: true` for files that grow. If you move the file away, the rows that were read stay; a reset reads everything again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("Server returned non-2xx status code: {0}")]
    struct Answer(&'static str);

    fn generic(answer: &'static str) -> object_store::Error {
        object_store::Error::Generic { store: "S3", source: Box::new(Answer(answer)) }
    }

    #[test]
    fn a_servers_answer_decides_what_can_be_done() {
        let said = |answer, code, exit| {
            let error = store_error(generic(answer), "s3://b/x");
            assert_eq!((error.code(), error.kind().exit_code()), (code, exit), "{error}");
            let text = error.to_string();
            assert!(text.contains("s3://b/x") && text.contains("; "), "place and next step: {text}");
            text
        };
        let text =
            said("503 Service Unavailable: <Error><Code>SlowDown</Code></Error>", "store-unavailable", 3);
        assert!(text.contains("503 Service Unavailable: SlowDown"), "{text}");
        said("429 Too Many Requests: ", "store-unavailable", 3);
        said("301 Moved Permanently: ", "store-refused", 2);
        said("400 Bad Request: <Code>AuthorizationHeaderMalformed</Code>", "store-refused", 2);
    }

    #[test]
    fn a_missing_bucket_is_not_a_missing_file() {
        let absent = |answer| {
            let source = Box::new(Answer(answer));
            store_error(object_store::Error::NotFound { path: "x".into(), source }, "s3://b/x")
        };
        assert_eq!(absent("404 Not Found: <Code>NoSuchKey</Code>").code(), "file-not-found");
        assert_eq!(absent("404 Not Found: <Code>NoSuchBucket</Code>").code(), "bucket-not-found");
    }
}
