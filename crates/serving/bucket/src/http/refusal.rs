//! Explains failed connections and error responses: the cause, the remedy, and whether repeating
//! the request can help.

use std::io;
use std::time::Duration;

use backup::Cause;
use base::go::error_text;
use http::Method;
use http::response::Parts;
use net::tls::HandshakeError;
use net::{ProxyError, Url};
use object_store::client::HttpRequest;

use super::xml::element;
use crate::failure::{Failure, root_text, shorten};
use crate::location::is_name;

/// A reason and its remedy.
type Refusal = (&'static str, &'static str);

const USE_HTTPS: Refusal = ("the server expects TLS", "write the endpoint with https://");
const NO_BUCKET: Refusal = ("the bucket does not exist", "create it, or correct the URL");
const BAD_BUCKET: Refusal =
    ("the bucket name is not valid", "use lowercase letters, digits and hyphens");
const WRONG_KEY: Refusal = ("the store does not know the access key", "check AWS_ACCESS_KEY_ID");
const WRONG_SECRET: Refusal =
    ("the secret does not match the access key", "check AWS_SECRET_ACCESS_KEY");
const WRONG_TOKEN: Refusal =
    ("the session token is invalid or has expired", "renew the credentials");
const WRONG_CREDENTIALS: Refusal =
    ("the store rejected the credentials", "check that they are current");
const CLOCK: Refusal =
    ("the clocks of this machine and the store differ too much", "correct the time");
const LOCKED: Refusal = (
    "an object lock or a retention policy protects the object",
    "keep backups for longer than the lock lasts",
);
const ARCHIVED: Refusal = (
    "the object is in an archive storage class",
    "restore it in the store, and exclude backups from the lifecycle rule that moved it",
);
const DENIED: Refusal = (
    "access is denied",
    "allow these credentials to list, read, write and delete below the prefix",
);
const CHECKSUM: Refusal = (
    "the store objects to the checksum or its absence",
    "add checksum=none to the URL, as Cloudflare R2 needs, or checksum=sha256 for an object lock",
);
const ALLOW_SSE_C: &str = "AWS blocks SSE-C in new buckets, so set BlockedEncryptionTypes to NONE \
                           in the bucket's default encryption, or use SSE-KMS";
const KMS: Refusal = (
    "the KMS key cannot be used",
    "check that it is enabled, and allow kms:GenerateDataKey and kms:Decrypt on it",
);
const FULL: Refusal = ("the store is full", "free space or raise the bucket's quota");

/// The error codes of S3, Google Cloud Storage and Azure that need no further explanation.
const CODES: [(&[&str], Refusal); 11] = [
    // The store forgets an upload when it restarts, and when a repeated request has completed it.
    (&["NoSuchUpload"], ("the store has discarded the unfinished upload", "check its health")),
    (&["NoSuchBucket", "ContainerNotFound"], NO_BUCKET),
    (&["InvalidBucketName", "InvalidResourceName"], BAD_BUCKET),
    (&["InvalidAccessKeyId"], WRONG_KEY),
    (&["SignatureDoesNotMatch"], WRONG_SECRET),
    (&["ExpiredToken", "InvalidToken", "InvalidTokenId", "TokenRefreshRequired"], WRONG_TOKEN),
    (&["AuthenticationFailed", "AuthenticationRequired", "InvalidSecurity"], WRONG_CREDENTIALS),
    (&["RequestTimeTooSkewed"], CLOCK),
    (
        &[
            "ObjectLocked",
            "RetentionPolicyNotMet",
            "ObjectUnderActiveHold",
            "BlobImmutableDueToPolicy",
            "BlobImmutableDueToLegalHold",
        ],
        LOCKED,
    ),
    (&["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"], ARCHIVED),
    (&["QuotaExceeded", "XMinioStorageFull", "XMinioAdminBucketQuotaExceeded"], FULL),
];

/// The codes of temporary failures that may come with a status below 500.
const TEMPORARY_CODES: [&str; 10] = [
    "KMS.ThrottlingException",
    "Throttling",
    "InternalError",
    "SlowDown",
    "ServiceUnavailable",
    "RequestTimeout",
    "IncompleteBody",
    "OperationAborted",
    "ConditionalRequestConflict",
    "IDPCommunicationError",
];

fn refused((reason, remedy): Refusal) -> Failure {
    Failure::refused(reason).advise(remedy)
}

pub(super) fn of_connect(url: &Url, error: &io::Error) -> Failure {
    let (server, text) = (url.authority(), shorten(&error_text(error)));
    if let Some(HandshakeError::Certificate(_)) = HandshakeError::of(error) {
        Failure::refused(format!("the TLS certificate of {server} is not trusted ({text})"))
            .advise("check the host name, or add ca-file=FILE to the URL")
    } else if let Some(HandshakeError::NotTls(_)) = HandshakeError::of(error) {
        Failure::refused(format!("{server} does not speak TLS"))
            .advise("write the endpoint with http://")
    } else if ProxyError::of(error).is_some() {
        Failure::unavailable(format!("cannot connect to {server} ({text})"))
            .advise("check the proxy, or add the host to NO_PROXY")
    } else {
        Failure::unavailable(format!("cannot connect to {server} ({text})"))
            .advise("check the endpoint, and that the server is up")
    }
}

pub(super) fn of_silence(url: &Url, silence: Duration) -> Failure {
    let (server, seconds) = (url.authority(), silence.as_secs_f64());
    Failure::unavailable(format!("{server} did not respond for {seconds:.0} s"))
        .advise("check the server and the network")
}

pub(super) fn of_exchange(url: &Url, error: &hyper::Error) -> Failure {
    let (server, text) = (url.authority(), root_text(error));
    if error.is_parse() && !url.scheme().is_tls() {
        return Failure::refused(format!("{server} does not speak plain HTTP"))
            .advise("check the port, or write the endpoint with https://");
    }
    Failure::unavailable(format!("the connection to {server} broke ({text})"))
        .advise("check the server and the network")
}

pub(super) fn not_a_store() -> Failure {
    Failure::refused("the server does not respond like an object store")
        .advise("check the endpoint")
}

pub(super) fn cut_listing() -> Failure {
    Failure::refused("the store cut the listing, and sent no token to continue it").advise(
        "use a store that supports ListObjectsV2; to read this backup, copy it into a directory, \
         and give that as file:///DIRECTORY",
    )
}

/// Explains a response with an error status or an error document. Some stores do not say which
/// header of an upload they object to, so the remedy also follows from the request.
pub(super) fn of_response(request: &HttpRequest, head: &Parts, body: &str) -> Failure {
    let failure = of_document(head, body);
    let is_upload = [Method::PUT, Method::POST].contains(request.method());
    let sent =
        |start| is_upload && request.headers().keys().any(|it| it.as_str().starts_with(start));
    match head.status.as_u16() {
        501 if sent("x-amz-checksum-") => failure.advise(CHECKSUM.1),
        403 if failure.remedy == DENIED.1 && sent("x-amz-server-side-encryption-customer-") => {
            failure.advise(format!("{ALLOW_SSE_C}; otherwise {}", DENIED.1))
        }
        _ => failure,
    }
}

fn of_document(head: &Parts, body: &str) -> Failure {
    let header = |name| head.headers.get(name)?.to_str().ok().map(str::to_owned);
    let code = element(body, "Code").or_else(|| header("x-ms-error-code")).unwrap_or_default();
    let status = head.status.as_u16();
    let is_misdirected = head.status.is_redirection()
        || ["AuthorizationHeaderMalformed", "IllegalLocationConstraintException", "InvalidRegion"]
            .contains(&code.as_str());
    if is_misdirected {
        let region = header("x-amz-bucket-region").or_else(|| element(body, "Region"));
        return match region.filter(|region| is_name(region)) {
            Some(region) => Failure::refused("the bucket is in another region")
                .advise(format!("add region={} to the URL", shorten(&region))),
            None => {
                Failure::refused(format!("the request went to the wrong place (HTTP {status})"))
                    .advise("check the options region and endpoint")
            }
        };
    }
    if code.is_empty() && body.contains("HTTP request") && body.contains("HTTPS") {
        return refused(USE_HTTPS);
    }
    // Azure has no code for a wrong clock.
    if element(body, "AuthenticationErrorDetail").is_some_and(|text| text.contains("too old")) {
        return refused(CLOCK);
    }
    // A page from a gateway says nothing about whether the object exists.
    if status == 404 && code.is_empty() && !body.trim().is_empty() {
        return not_a_store();
    }
    of_code(Some(status), &code, &element(body, "Message").unwrap_or_default())
}

/// Explains the failure of one object in a bulk deletion, which the library reports only as text.
/// Returns `None` for any other text.
pub(crate) fn of_deletion(text: &str) -> Option<Failure> {
    let (before, code) = text.strip_suffix(')')?.rsplit_once(" (code: ")?;
    let message = before.rsplit(": ").next().unwrap_or_default();
    // Azure's code is an HTTP status.
    Some(match code.parse() {
        Ok(status) => of_code(Some(status), "", message),
        Err(_) => of_code(None, code, message),
    })
}

fn of_code(status: Option<u16>, code: &str, message: &str) -> Failure {
    if let Some((_, refusal)) = CODES.iter().find(|(codes, _)| codes.contains(&code)) {
        return refused(*refusal);
    }
    if ["NoSuchKey", "BlobNotFound"].contains(&code) || code.is_empty() && status == Some(404) {
        return Failure::new(Cause::NotFound, "no such object");
    }
    let status_text = status.map(|status| format!("HTTP {status}")).unwrap_or_default();
    let parts = [status_text, shorten(code), shorten(message)];
    let detail = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ");
    let is_temporary = TEMPORARY_CODES.contains(&code)
        || matches!(status, Some(200 | 408 | 429 | 500 | 502..=504 | 508..));
    if is_temporary {
        return Failure::unavailable(format!("the store failed ({detail})"))
            .advise("check its health");
    }
    let message = message.to_lowercase();
    let mentions = |words: &[&str]| words.iter().any(|word| message.contains(word));
    let (reason, remedy) = if mentions(&["checksum", "content-md5"]) {
        CHECKSUM
    } else if mentions(&["object lock", "worm protected", "immutable", "retention", "legal hold"]) {
        LOCKED
    } else if code.starts_with("KMS.") || mentions(&["kms:"]) {
        KMS
    } else if mentions(&["forbidden: invalid signature"]) {
        // Garage reports wrong credentials with the code `AccessDenied`.
        WRONG_SECRET
    } else if mentions(&["forbidden: no such key"]) {
        WRONG_KEY
    } else if status == Some(507) {
        FULL
    } else if status == Some(401) {
        WRONG_CREDENTIALS
    } else if status == Some(403) || code == "AccessDenied" {
        DENIED
    } else {
        ("the store refused the request", "check the URL and the bucket's settings")
    };
    Failure::refused(format!("{reason} ({detail})")).advise(remedy)
}
