//! Stores objects in S3, Google Cloud Storage or Azure, through `object_store`.

mod configure;
mod download;
mod prefetch;
mod upload;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backup::{Bucket, BucketError, Cause, Object};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use tokio::time::timeout;

use self::configure::Stores;
use self::download::Download;
use self::prefetch::Prefetch;
use crate::failure::{Failure, root_text};
use crate::http::{self, Policy};
use crate::location::Service;
use crate::runtime::Runtime;
use crate::{Location, check_name};

/// The number of objects in one bulk deletion. It is the limit of Azure; that of S3 is higher.
const DELETE_BATCH: usize = 256;

/// How long a listing may yield no name. It is longer than all retries of one page.
const LISTING_SILENCE_MAX: Duration = Duration::from_secs(120);

/// An `s3://`, `gs://` or `az://` location.
pub(crate) struct Remote {
    stores: Stores,
    /// Whether single deletions have worked where a bulk deletion was refused.
    lacks_bulk_delete: AtomicBool,
    identity: String,
    /// The prefix of all names. It ends with a slash unless it is empty.
    prefix: String,
    policy: Policy,
    prefetch: Mutex<Prefetch<Download>>,
    runtime: Runtime,
}

impl Remote {
    /// Prepares the client. `variables` is the environment.
    pub(crate) fn open(
        location: &Location,
        service: Service,
        policy: Policy,
        variables: &[(OsString, OsString)],
    ) -> Result<Self, BucketError> {
        let identity = location.identity();
        let error = |failure: Failure| failure.during("open", &identity, "");
        let stores = configure::stores(location, service, policy, variables).map_err(error)?;
        let runtime = Runtime::start().map_err(|cause| {
            error(Failure::unavailable(format!("cannot start a thread: {}", root_text(&cause))))
        })?;
        let separator = if location.prefix.is_empty() { "" } else { "/" };
        Ok(Self {
            stores,
            lacks_bulk_delete: AtomicBool::new(false),
            identity,
            prefix: format!("{}{separator}", location.prefix),
            policy,
            prefetch: Mutex::new(Prefetch::new()),
            runtime,
        })
    }

    fn error(&self, mut failure: Failure, verb: &str, name: &str) -> BucketError {
        // A server may repeat what it was sent.
        for secret in &self.stores.secrets {
            failure.reason = failure.reason.replace(secret, "***");
            failure.remedy = failure.remedy.replace(secret, "***");
        }
        failure.during(verb, &self.identity, name)
    }

    fn path(&self, name: &str) -> Result<Path, Failure> {
        check_name(name)?;
        Path::parse(format!("{}{name}", self.prefix))
            .map_err(|error| Failure::refused(root_text(&error)))
    }

    fn objects(&self, directory: &str, after: Option<&str>) -> Result<Vec<Object>, Failure> {
        let path = match directory {
            "" => Path::parse(&self.prefix).map_err(|error| Failure::refused(root_text(&error)))?,
            _ => self.path(directory)?,
        };
        let offset = after.map(|name| self.path(name)).transpose()?;
        let (store, prefix) = (Arc::clone(&self.stores.main), self.prefix.clone());
        let object = move |meta: ObjectMeta| {
            let name = meta.location.as_ref().strip_prefix(&prefix)?.to_owned();
            let modified_ms = meta.last_modified.timestamp_millis().try_into().unwrap_or(0);
            Some(Object { name, size: meta.size, modified_ms })
        };
        self.runtime.run(async move {
            let objects = match &offset {
                Some(offset) => store.list_with_offset(Some(&path), offset),
                None => store.list(Some(&path)),
            };
            // Some servers ignore the offset.
            let is_wanted = |meta: &ObjectMeta| Some(&meta.location) > offset.as_ref();
            collect(objects, |meta| Some(meta).filter(is_wanted).and_then(&object)).await
        })
    }

    fn top_directories(&self) -> Result<BTreeSet<String>, Failure> {
        let path =
            Path::parse(&self.prefix).map_err(|error| Failure::refused(root_text(&error)))?;
        let store = Arc::clone(&self.stores.main);
        let listed = self.runtime.run(async move {
            let listing = timeout(LISTING_SILENCE_MAX, store.list_with_delimiter(Some(&path)));
            listing.await.map_err(|_| endless())?.map_err(explain)
        })?;
        let directories = listed.common_prefixes.iter().map(|path| format!("{path}/"));
        // Some servers ignore the delimiter.
        let paths = directories.chain(listed.objects.iter().map(|meta| meta.location.to_string()));
        let first =
            |path: String| Some(path.strip_prefix(&self.prefix)?.split_once('/')?.0.to_owned());
        Ok(paths.filter_map(first).collect())
    }

    fn download(&self, name: &str) -> Result<Download, Failure> {
        let store = Arc::clone(&self.stores.main);
        Ok(Download::start(&self.runtime, store, self.path(name)?, self.policy))
    }

    fn announced(&self) -> MutexGuard<'_, Prefetch<Download>> {
        self.prefetch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a download whose first bytes have arrived.
    fn open_object(&self, name: &str) -> Result<Download, Failure> {
        let prefetched = self.announced().take(name, |name| self.download(name).ok());
        if let Some(mut download) = prefetched.filter(|download| !download.has_failed())
            && download.fill().is_ok()
        {
            return Ok(download);
        }
        let mut download = self.download(name)?;
        download.fill()?;
        Ok(download)
    }

    fn delete_batch(&self, names: &[String]) -> Result<(), Failure> {
        let paths = names.iter().map(|name| self.path(name)).collect::<Result<Vec<_>, _>>()?;
        let delete_in = |store| self.runtime.run(delete(Arc::clone(store), paths.clone()));
        let Some(single) = &self.stores.single_delete else { return delete_in(&self.stores.main) };
        if self.lacks_bulk_delete.load(Ordering::Relaxed) {
            return delete_in(single);
        }
        // Stores without bulk deletion refuse it in many ways, so any refusal is checked.
        match delete_in(&self.stores.main) {
            Err(failure) if failure.cause == Cause::Refused => {
                delete_in(single)?;
                self.lacks_bulk_delete.store(true, Ordering::Relaxed);
                Ok(())
            }
            result => result,
        }
    }
}

fn endless() -> Failure {
    Failure::unavailable("the listing does not end").advise("check the store and any proxy")
}

/// Collects a listing, and fails if its pages never end.
async fn collect(
    mut listing: BoxStream<'static, object_store::Result<ObjectMeta>>,
    convert: impl Fn(ObjectMeta) -> Option<Object>,
) -> Result<Vec<Object>, Failure> {
    let (mut objects, mut count, mut earlier) = (Vec::new(), 0_u64, None);
    loop {
        let next = timeout(LISTING_SILENCE_MAX, listing.try_next()).await.map_err(|_| endless())?;
        let Some(meta) = next.map_err(explain)? else { return Ok(objects) };
        // Brent's algorithm finds a cycle of pages with one remembered name.
        if earlier.as_ref() == Some(&meta.location) {
            return Err(endless());
        }
        count += 1;
        if count.is_power_of_two() {
            earlier = Some(meta.location.clone());
        }
        objects.extend(convert(meta));
    }
}

/// Deletes objects, up to the first failure.
async fn delete(store: Arc<dyn ObjectStore>, paths: Vec<Path>) -> Result<(), Failure> {
    let mut unconfirmed = paths.len();
    let mut results = store.delete_stream(stream::iter(paths).map(Ok).boxed());
    while let Some(result) = results.next().await {
        match result.map_err(explain) {
            Err(failure) if failure.cause != Cause::NotFound => return Err(failure),
            _ => unconfirmed = unconfirmed.saturating_sub(1),
        }
    }
    // A single "not found" for many objects refers to the bulk request itself.
    if unconfirmed > 0 {
        return Err(Failure::refused("the store has no bulk deletion").advise("check the endpoint"));
    }
    Ok(())
}

/// Finds the failure of the HTTP client in an error of the library, or describes the library's own.
fn explain(error: object_store::Error) -> Failure {
    if let Some(failure) =
        net::http1::causes(&error).find_map(|source| source.downcast_ref::<Failure>())
    {
        return failure.clone();
    }
    let root = net::http1::causes(&error).last().map(ToString::to_string).unwrap_or_default();
    http::of_deletion(&root).unwrap_or_else(|| {
        let text = root_text(&error);
        Failure::refused(format!("the response is not valid ({text})")).advise("check the endpoint")
    })
}

/// Listings and uploads need no object to exist, so what they cannot find is the bucket.
fn of_bucket(failure: Failure) -> Failure {
    match failure.cause {
        Cause::NotFound => {
            Failure::refused("the bucket was not found").advise("check it and the endpoint")
        }
        _ => failure,
    }
}

impl Bucket for Remote {
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        let directory = directory.trim_end_matches('/');
        let objects = self.objects(directory, None);
        objects.map_err(|failure| self.error(of_bucket(failure), "list", directory))
    }

    fn list_after(&self, directory: &str, name: &str) -> Result<Vec<Object>, BucketError> {
        let objects = self.objects(directory, Some(name));
        objects.map_err(|failure| self.error(of_bucket(failure), "list", directory))
    }

    fn folders(&self) -> Result<BTreeSet<String>, BucketError> {
        self.top_directories().map_err(|failure| self.error(of_bucket(failure), "list", ""))
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        self.path(name)
            .and_then(|path| upload::put(&self.runtime, &self.stores.main, path, content))
            .map_err(|failure| self.error(failure, "write", name))
    }

    fn put_stream(&self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), BucketError> {
        let store = self.stores.multipart.as_ref().unwrap_or(&self.stores.main);
        self.path(name)
            .and_then(|path| upload::put_stream(&self.runtime, store, path, size, content))
            .map_err(|failure| self.error(failure, "write", name))
    }

    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError> {
        let download =
            self.open_object(name).map_err(|failure| self.error(failure, "read", name))?;
        Ok(Box::new(Reader { remote: self, name: name.to_owned(), download }))
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        names.chunks(DELETE_BATCH).try_for_each(|batch| {
            self.delete_batch(batch).map_err(|failure| match batch {
                [name] => self.error(failure, "delete", name),
                _ => self.error(failure, "delete objects in", ""),
            })
        })
    }

    fn prefetch(&self, objects: &[Object]) {
        let names = objects.iter().map(|object| object.name.clone());
        self.announced().announce(names.collect(), |name| self.download(name).ok());
    }
}

/// A download whose errors wrap a [`BucketError`].
struct Reader<'a> {
    remote: &'a Remote,
    name: String,
    download: Download,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let result = self.download.read(buffer);
        result.map_err(|failure| self.remote.error(failure, "read", &self.name).into())
    }
}
