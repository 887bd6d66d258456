//! Builds the client for Google Cloud Storage, and follows changes of its key file.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};

use super::{Provider, Setup, Stores, credentials_error, invalid, no_retries};
use crate::Location;
use crate::failure::{Failure, shorten};

/// Where the library looks below the home directory if no variable names a key.
const DEFAULT_FILE: &str = ".config/gcloud/application_default_credentials.json";

const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

impl Setup<'_> {
    pub(super) fn google(&self) -> Result<Stores, Failure> {
        let Location { bucket, options, .. } = self.location;
        let (settings, secrets) =
            self.settings::<GoogleConfigKey>("GOOGLE_", &["SERVICE_ACCOUNT"])?;
        // Bulk deletion is part of another API, which not every endpoint or proxy offers.
        let mut builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
        for (key, value) in settings {
            builder = builder.with_config(key, value);
        }
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        let builder = builder.with_bucket_name(bucket).with_retry(no_retries());

        let inline = builder.get_config_value(&GoogleConfigKey::ServiceAccountKey);
        check_type(inline.as_deref().unwrap_or_default().as_bytes(), &self.remedy)?;
        let needs_file = inline.is_none() && self.variable("GOOGLE_BEARER_TOKEN")?.is_none();
        let home = self.variable("HOME").unwrap_or_default();
        let path = (builder.get_config_value(&GoogleConfigKey::ServiceAccount))
            .or_else(|| builder.get_config_value(&GoogleConfigKey::ApplicationCredentials))
            .or_else(|| home.map(|home| format!("{home}/{DEFAULT_FILE}")));
        let source = Reloaded {
            builder: builder.clone().with_http_connector(self.credentials_client.clone()),
            path: path.filter(|_| needs_file),
            remedy: Arc::clone(&self.remedy),
            last: Mutex::default(),
        };
        source.current()?;
        let source: Provider<GcpCredential> = Arc::new(source);
        let builder = builder.with_credentials(self.explained(&source));
        let main = self.built(builder.with_http_connector(self.store_client.clone()).build())?;
        Ok(Stores { main: Arc::new(main), single_delete: None, multipart: None, secrets })
    }
}

/// Refuses the types of credentials that the library lacks, such as `external_account`.
fn check_type(json: &[u8], remedy: &str) -> Result<(), Failure> {
    let document: serde_json::Value = serde_json::from_slice(json).unwrap_or_default();
    match document["type"].as_str() {
        None | Some("service_account" | "authorized_user") => Ok(()),
        Some(other) => Err(Failure::refused(format!(
            "Google credentials of the type {} are not supported; {remedy}",
            shorten(other)
        ))),
    }
}

/// A source of credentials that is built again when the content of the key file changes.
#[derive(Debug)]
struct Reloaded {
    builder: GoogleCloudStorageBuilder,
    path: Option<String>,
    remedy: Arc<str>,
    /// The hash of the file, and the source that was built from it.
    last: Mutex<Option<(u64, Provider<GcpCredential>)>>,
}

impl Reloaded {
    fn current(&self) -> Result<Provider<GcpCredential>, Failure> {
        // A pipe can be read only once, and a file may be missing while it is replaced.
        let path = self.path.as_deref().filter(|path| Path::new(path).is_file());
        let content =
            path.map(|it| platform::file::read(it, KEY_FILE_BYTES_MAX).unwrap_or_default());
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((hash, source)) = &*last
            && (content.is_none() || *hash == hasher.finish())
        {
            return Ok(Arc::clone(source));
        }
        check_type(&content.unwrap_or_default(), &self.remedy)?;
        let store = self.builder.clone().build().map_err(|error| invalid(&error, &self.remedy))?;
        *last = Some((hasher.finish(), Arc::clone(store.credentials())));
        Ok(Arc::clone(store.credentials()))
    }
}

impl CredentialProvider for Reloaded {
    type Credential = GcpCredential;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<GcpCredential>>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async { self.current().map_err(credentials_error)?.get_credential().await })
    }
}
