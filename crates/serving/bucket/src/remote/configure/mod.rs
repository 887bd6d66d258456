//! Builds the clients of `object_store` from a location and the environment.
//!
//! The variables are those of the library's `from_env`, and those of each provider's own tools.
//! They are cleaned and checked first, because the library does not say which value is wrong, and
//! panics on some that do not fit in a header or a URL.
//!
//! Each client is built twice. The first build only chooses the source of credentials, which gets
//! an HTTP client and error messages of its own.

mod azure;
mod google;
mod s3;

use std::ffi::OsString;
use std::fmt::Debug;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use backup::Cause;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use net::tls;
use object_store::{CredentialProvider, ObjectStore, RetryConfig};

use crate::Location;
use crate::failure::{Failure, root_text};
use crate::http::{Client, Policy, Role};
use crate::location::{Service, endpoint, is_name};

/// A shorter value is not hidden in messages, because it would match ordinary words.
const SECRET_CHARACTERS_MIN: usize = 12;

/// Words in the names of the variables that give or select credentials.
const CREDENTIAL_WORDS: [&str; 9] =
    ["KEY", "TOKEN", "SECRET", "CREDENTIAL", "SERVICE_ACCOUNT", "_ID", "ROLE", "STRING", "HEADER"];

/// The endings of the variables whose values are identifiers, tokens or parts of URLs.
const WORD_ENDINGS: [&str; 10] = [
    "_KEY",
    "_KEY_ID",
    "_TOKEN",
    "_BASE64",
    "CLIENT_ID",
    "TENANT_ID",
    "_ARN",
    "_URI",
    "_HOST",
    "_SESSION_NAME",
];

/// How long obtaining credentials may take, with all retries.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(90);

/// The clients for one location.
pub(super) struct Stores {
    pub(super) main: Arc<dyn ObjectStore>,
    /// A client that deletes one object per request, if `main` may not work for that.
    pub(super) single_delete: Option<Arc<dyn ObjectStore>>,
    /// A client for uploads in parts, if `main` does not work for that.
    pub(super) multipart: Option<Arc<dyn ObjectStore>>,
    /// The values that no message may contain.
    pub(super) secrets: Vec<String>,
}

struct Setup<'a> {
    location: &'a Location,
    variables: &'a [(OsString, OsString)],
    store_client: Client,
    credentials_client: Client,
    /// How to provide or correct credentials.
    remedy: Arc<str>,
}

pub(super) fn stores(
    location: &Location,
    service: Service,
    policy: Policy,
    variables: &[(OsString, OsString)],
) -> Result<Stores, Failure> {
    let tls = match (location.options.ca_file.clone(), service) {
        (None, Service::S3) => tls_client(variable(variables, "AWS_CA_BUNDLE")?, "AWS_CA_BUNDLE"),
        (file, _) => tls_client(file, "ca-file"),
    }?;
    let setup = Setup {
        location,
        variables,
        store_client: Client::new(Role::Store, policy, Arc::clone(&tls)),
        credentials_client: Client::new(Role::Credentials, policy, tls),
        remedy: remedy(service, variables).into(),
    };
    match service {
        Service::S3 => setup.s3(),
        Service::Google => setup.google(),
        Service::Azure => setup.azure(),
    }
}

/// Says how to provide credentials, after naming the variables that already give some.
fn remedy(service: Service, variables: &[(OsString, OsString)]) -> String {
    let (prefixes, usual): (&[&str], _) = match service {
        Service::S3 => (
            &["AWS_"],
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or attach an IAM role (AWS_PROFILE \
             and profile files are not supported)",
        ),
        Service::Google => (
            &["GOOGLE_", "SERVICE_ACCOUNT"],
            "set GOOGLE_APPLICATION_CREDENTIALS to the key file of a service account, or attach one",
        ),
        Service::Azure => (
            &["AZURE_", "IDENTITY_"],
            "set AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN, or attach an identity",
        ),
    };
    let given: Vec<_> = (variables.iter().filter(|(_, value)| !value.is_empty()))
        .filter_map(|(name, _)| name.to_str())
        .filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
        .filter(|name| CREDENTIAL_WORDS.iter().any(|word| name.contains(word)))
        .collect();
    if given.is_empty() {
        usual.to_owned()
    } else {
        format!("check {}, or {usual}", given.join(", "))
    }
}

fn tls_client(ca_file: Option<String>, setting: &str) -> Result<Arc<tls::Client>, Failure> {
    let trusted_ca_file = ca_file.unwrap_or_default();
    let settings = tls::Settings { trusted_ca_file, ..tls::Settings::default() };
    // The only note is that a changed CA file is invalid, and the previous CAs stay in use then.
    let report: tls::Report = Arc::new(drop);
    tls::Algorithms::new(&[], None, None)
        .and_then(|algorithms| tls::Client::new(&settings, &algorithms, &[], &report))
        .map(Arc::new)
        .map_err(|error| {
            Failure::refused(error.to_string())
                .advise(format!("give a PEM file of CAs as {setting}"))
        })
}

/// Our HTTP client repeats requests, so the library must not.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

impl Setup<'_> {
    /// The value of a variable, unless it is empty.
    fn variable(&self, name: &str) -> Result<Option<String>, Failure> {
        variable(self.variables, name)
    }

    /// Returns the settings of the variables that start with `prefix` or are among `others`, and
    /// the values that are secret. An empty variable counts as unset.
    #[expect(clippy::type_complexity, reason = "two plain lists")]
    fn settings<K: FromStr>(
        &self,
        prefix: &str,
        others: &[&str],
    ) -> Result<(Vec<(K, String)>, Vec<String>), Failure> {
        let (mut settings, mut secrets) = (Vec::new(), Vec::new());
        for (name, value) in self.variables {
            let is_ours = |name: &&str| name.starts_with(prefix) || others.contains(name);
            let Some(name) = name.to_str().filter(is_ours) else { continue };
            let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
            let value = clean(name, value).map_err(|problem| of_variable(name, &problem))?;
            let is_secret =
                ["_KEY", "_KEY_ID", "_SECRET", "_TOKEN", "_BASE64"].map(|end| name.ends_with(end));
            if is_secret.contains(&true) && value.len() >= SECRET_CHARACTERS_MIN {
                secrets.push(value.clone());
            }
            if !value.is_empty() {
                settings.push((key, value));
            }
        }
        Ok((settings, secrets))
    }

    fn built<T>(&self, result: object_store::Result<T>) -> Result<T, Failure> {
        result.map_err(|error| invalid(&error, &self.remedy))
    }

    fn explained<T>(&self, source: &Provider<T>) -> Arc<Explained<T>> {
        Arc::new(Explained { source: Arc::clone(source), remedy: Arc::clone(&self.remedy) })
    }
}

fn variable(variables: &[(OsString, OsString)], name: &str) -> Result<Option<String>, Failure> {
    let Some((_, value)) = variables.iter().rfind(|(key, _)| key == name) else { return Ok(None) };
    let value = clean(name, value).map_err(|problem| of_variable(name, &problem))?;
    Ok(Some(value).filter(|value| !value.is_empty()))
}

fn of_variable(name: &str, problem: &str) -> Failure {
    Failure::refused(format!("the variable {name} {problem}"))
}

/// Explains why the library could not build a client.
fn invalid(error: &object_store::Error, remedy: &str) -> Failure {
    // The error of a JSON parser quotes the text that it found, which may be a key.
    let text = root_text(error);
    let text = text.split('"').next().unwrap_or_default().trim_end();
    Failure::refused(format!(
        "the credentials or settings in the environment are not valid ({text})"
    ))
    .advise(remedy)
}

fn credentials_error(failure: Failure) -> object_store::Error {
    object_store::Error::Generic { store: "credentials", source: Box::new(failure) }
}

/// Trims a variable's value and checks it. The error continues a sentence about the variable.
fn clean(name: &str, value: &OsString) -> Result<String, String> {
    let value = value.to_str().ok_or("is not UTF-8 text; set it again")?;
    let value = value.trim_start_matches('\u{feff}').trim();
    if value.is_empty() || name == "GOOGLE_SERVICE_ACCOUNT_KEY" {
        Ok(value.to_owned())
    } else if value.contains(char::is_control) {
        Err("contains a line break or another control character; set it again".to_owned())
    } else if name.contains("ENDPOINT") && !name.contains("USE_") || name.ends_with("_BASE_URL") {
        endpoint(value)
    } else if (name.ends_with("_REGION") || name.ends_with("_ACCOUNT_NAME")) && !is_name(value) {
        Err("must be a name of letters, digits and hyphens".to_owned())
    } else {
        check_credential(name, value).map(|()| value.to_owned()).map_err(str::to_owned)
    }
}

/// Refuses what a clipboard has added to a key or a token.
fn check_credential(name: &str, value: &str) -> Result<(), &'static str> {
    // This key is never sent, and a store's operator may choose any passphrase for it.
    if name == "AWS_SECRET_ACCESS_KEY" || !WORD_ENDINGS.iter().any(|end| name.ends_with(end)) {
        return Ok(());
    }
    let is_azure_key =
        name.starts_with("AZURE_") && name.ends_with("_KEY") && !name.contains("SAS");
    if !value.is_ascii() {
        Err("contains a character that is not ASCII, perhaps an invisible one; copy it again")
    } else if value.contains(' ') && name != s3::CONTAINER_TOKEN {
        Err("contains a space; copy it again")
    } else if is_azure_key && STANDARD.decode(value).is_err() {
        Err("is not Base64; copy it again, without quotes")
    } else {
        Ok(())
    }
}

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// A source of credentials whose failures say so, and name the remedy.
#[derive(Debug)]
struct Explained<T> {
    source: Provider<T>,
    remedy: Arc<str>,
}

impl<T> Explained<T> {
    fn explain(&self, error: &object_store::Error) -> object_store::Error {
        let failure = net::http1::causes(error).find_map(|source| source.downcast_ref::<Failure>());
        let text = failure.map_or_else(|| root_text(error), |failure| failure.reason.clone());
        let cause = failure.map(|failure| failure.cause);
        // The remedy of the inner failure is about a store, so it is replaced.
        let text = match cause {
            Some(Cause::NotFound) => "this machine has no identity",
            _ => &text,
        };
        let cause = cause.filter(|cause| *cause == Cause::Unavailable).unwrap_or(Cause::Refused);
        let failure = Failure::new(cause, format!("no credentials were found: {text}"));
        credentials_error(failure.advise(&*self.remedy))
    }
}

impl<T: Debug + Send + Sync> CredentialProvider for Explained<T> {
    type Credential = T;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<T>>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async {
            let late = |_| Err(credentials_error(Failure::unavailable("their source is silent")));
            let result = tokio::time::timeout(CREDENTIALS_TIMEOUT, self.source.get_credential());
            result.await.unwrap_or_else(late).map_err(|error| self.explain(&error))
        })
    }
}
