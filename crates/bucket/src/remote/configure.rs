//! Builds the clients of `object_store` from a location and the environment.
//!
//! The variables are those of the library's `from_env`. They are cleaned and checked first, because
//! the library panics on a value that does not fit in a header or a URL.
//!
//! Each client is built twice. The first build only chooses the source of credentials, which gets
//! an HTTP client and error messages of its own.

use std::ffi::OsString;
use std::fmt::Debug;
use std::str::FromStr;
use std::sync::Arc;

use backup::Cause;
use futures_util::future::BoxFuture;
use net::tls;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{CredentialProvider, ObjectStore, RetryConfig};

use crate::Location;
use crate::failure::{Failure, root_text};
use crate::http::{Client, Policy, Role};
use crate::location::{Service, endpoint, is_name};

/// A shorter value is not hidden in messages, because it would match ordinary words.
const SECRET_CHARACTERS_MIN: usize = 12;

/// The clients for one location.
pub(super) struct Stores {
    pub(super) main: Arc<dyn ObjectStore>,
    /// A client that deletes one object per request, if `main` may not work for that.
    pub(super) single_delete: Option<Arc<dyn ObjectStore>>,
    /// The values that no message may contain.
    pub(super) secrets: Vec<String>,
}

struct Setup<'a> {
    location: &'a Location,
    variables: &'a [(OsString, OsString)],
    store_client: Client,
    credentials_client: Client,
    /// How to provide credentials.
    remedy: &'static str,
}

pub(super) fn stores(
    location: &Location,
    service: Service,
    policy: Policy,
    variables: &[(OsString, OsString)],
) -> Result<Stores, Failure> {
    let tls = tls_client(location.options.ca_file.clone().unwrap_or_default())?;
    let setup = Setup {
        location,
        variables,
        store_client: Client::new(Role::Store, policy, Arc::clone(&tls)),
        credentials_client: Client::new(Role::Credentials, policy, tls),
        remedy: match service {
            Service::S3 => "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or attach an IAM role",
            Service::Google => {
                "set GOOGLE_APPLICATION_CREDENTIALS to the key file of a service account, or \
                 attach one"
            }
            Service::Azure => {
                "set AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN, or attach an identity"
            }
        },
    };
    match service {
        Service::S3 => setup.s3(),
        Service::Google => setup.google(),
        Service::Azure => setup.azure(),
    }
}

fn tls_client(trusted_ca_file: String) -> Result<Arc<tls::Client>, Failure> {
    let settings = tls::Settings { trusted_ca_file, ..tls::Settings::default() };
    // The only note is that a changed CA file is invalid, and the previous CAs stay in use then.
    let report: tls::Report = Arc::new(drop);
    tls::Algorithms::new(&[], None, None)
        .and_then(|algorithms| tls::Client::new(&settings, &algorithms, &[], &report))
        .map(Arc::new)
        .map_err(|error| Failure::refused(format!("{error}; give a PEM file of CAs as ca-file")))
}

/// Our HTTP client repeats requests, so the library must not.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

impl Setup<'_> {
    fn s3(&self) -> Result<Stores, Failure> {
        let Location { bucket, options, .. } = self.location;
        let (settings, secrets) = self.settings::<S3Key>("AWS_", &[])?;
        let mut builder = AmazonS3Builder::new();
        // Buckets with an object lock require a checksum, and the signature needs this one anyway.
        if options.has_checksum != Some(false) {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (key, value) in settings {
            if key != S3Key::Checksum || options.has_checksum.is_none() {
                builder = builder.with_config(key, value);
            }
        }
        if let Some(region) = &options.region {
            builder = builder.with_region(region);
        }
        if let Some(is_virtual_hosted) = options.is_virtual_hosted {
            builder = builder.with_virtual_hosted_style_request(is_virtual_hosted);
        }
        let endpoint = (options.endpoint.clone())
            .or_else(|| builder.get_config_value(&S3Key::S3Endpoint))
            .or_else(|| builder.get_config_value(&S3Key::Endpoint));
        if let Some(mut endpoint) = endpoint {
            if options.is_virtual_hosted == Some(true) {
                endpoint = with_bucket_in_host(&endpoint, bucket)?;
            }
            builder = builder.with_config(S3Key::S3Endpoint, endpoint);
        }
        let builder = builder.with_bucket_name(bucket).with_retry(no_retries());
        let first = builder.clone().with_http_connector(self.credentials_client.clone()).build();
        let credentials = self.explained(self.built(first)?.credentials());
        let builder =
            builder.with_credentials(credentials).with_http_connector(self.store_client.clone());
        let single_delete = self.built(builder.clone().with_disable_bulk_delete(true).build())?;
        let main = Arc::new(self.built(builder.build())?);
        Ok(Stores { main, single_delete: Some(Arc::new(single_delete)), secrets })
    }

    fn google(&self) -> Result<Stores, Failure> {
        let Location { bucket, options, .. } = self.location;
        let (settings, secrets) =
            self.settings::<GoogleConfigKey>("GOOGLE_", &["SERVICE_ACCOUNT"])?;
        let mut builder = GoogleCloudStorageBuilder::new();
        for (key, value) in settings {
            builder = builder.with_config(key, value);
        }
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        let builder = builder.with_bucket_name(bucket).with_retry(no_retries());
        let first = builder.clone().with_http_connector(self.credentials_client.clone()).build();
        let credentials = self.explained(self.built(first)?.credentials());
        let builder =
            builder.with_credentials(credentials).with_http_connector(self.store_client.clone());
        Ok(Stores { main: Arc::new(self.built(builder.build())?), single_delete: None, secrets })
    }

    fn azure(&self) -> Result<Stores, Failure> {
        let Location { bucket, options, .. } = self.location;
        let (settings, secrets) =
            self.settings::<AzureConfigKey>("AZURE_", &["IDENTITY_ENDPOINT"])?;
        let names_account = |(key, _): &(AzureConfigKey, String)| {
            [AzureConfigKey::AccountName, AzureConfigKey::UseEmulator].contains(key)
        };
        if options.account.is_none() && !settings.iter().any(names_account) {
            return Err(Failure::refused(
                "the storage account is not given; add account=NAME to the URL, or set \
                 AZURE_STORAGE_ACCOUNT_NAME",
            ));
        }
        let mut builder = MicrosoftAzureBuilder::new();
        for (key, value) in settings {
            builder = builder.with_config(key, value);
        }
        if let Some(account) = &options.account {
            builder = builder.with_account(account);
        }
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_endpoint(endpoint.clone());
        }
        let builder = builder.with_container_name(bucket).with_retry(no_retries());
        let first = builder.clone().with_http_connector(self.credentials_client.clone()).build();
        let credentials = self.explained(self.built(first)?.credentials());
        let builder =
            builder.with_credentials(credentials).with_http_connector(self.store_client.clone());
        Ok(Stores { main: Arc::new(self.built(builder.build())?), single_delete: None, secrets })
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
            let value = clean(name, value)
                .map_err(|problem| Failure::refused(format!("the variable {name} {problem}")))?;
            let is_secret = ["_KEY", "_KEY_ID", "_SECRET", "_TOKEN"].map(|end| name.ends_with(end));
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
        result.map_err(|error| {
            // The error of a JSON parser quotes the text that it found, which may be a key.
            let text = root_text(&error);
            let text = text.split('"').next().unwrap_or_default().trim_end();
            Failure::refused(format!(
                "the credentials or settings in the environment are not valid ({text}); {}",
                self.remedy
            ))
        })
    }

    fn explained<T>(&self, source: &Provider<T>) -> Arc<Explained<T>> {
        Arc::new(Explained { source: Arc::clone(source), remedy: self.remedy })
    }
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
        Ok(value.to_owned())
    }
}

/// Puts the bucket in front of the endpoint's host, unless it is already there.
fn with_bucket_in_host(url: &str, bucket: &str) -> Result<String, Failure> {
    let start = format!("://{bucket}.");
    let url = if url.contains(&start) { url.to_owned() } else { url.replacen("://", &start, 1) };
    endpoint(&url).map_err(|_| {
        Failure::refused("virtual-hosted=true needs an endpoint with a host name, not an address")
    })
}

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// A source of credentials whose failures say so, and name the remedy.
#[derive(Debug)]
struct Explained<T> {
    source: Provider<T>,
    remedy: &'static str,
}

impl<T> Explained<T> {
    fn explain(&self, error: &object_store::Error) -> object_store::Error {
        let failure = net::http1::causes(error).find_map(|source| source.downcast_ref::<Failure>());
        let text = failure.map_or_else(|| root_text(error), |failure| failure.reason.clone());
        let cause = failure.map(|failure| failure.cause);
        // The remedy of the inner failure is about a store, so it is replaced.
        let text = match cause {
            Some(Cause::NotFound) => "this machine has no identity",
            _ => text.rsplit_once("; ").map_or(&text[..], |(cause, _)| cause),
        };
        let failure = Failure {
            cause: cause.filter(|cause| *cause == Cause::Unavailable).unwrap_or(Cause::Refused),
            reason: format!("no credentials were found: {text}; {}", self.remedy),
        };
        object_store::Error::Generic { store: "credentials", source: Box::new(failure) }
    }
}

impl<T: Debug + Send + Sync> CredentialProvider for Explained<T> {
    type Credential = T;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<T>>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async { self.source.get_credential().await.map_err(|error| self.explain(&error)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_put_into_the_host_once() {
        for url in ["https://store.example:9000", "https://b.store.example:9000"] {
            assert_eq!(with_bucket_in_host(url, "b").unwrap(), "https://b.store.example:9000");
        }
        assert!(with_bucket_in_host("http://127.0.0.1:9000", "b").is_err());
    }
}
