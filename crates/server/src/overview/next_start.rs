//! Checks that this member still has the files with which it would start again.
//!
//! *Invariants.* At most one check runs, so a stalled disk holds one thread. Every user may read
//! the result, so it names no path.

use std::sync::Arc;

use config::Config;
use process::tls::{Endpoint, Tls};
use proto::quorate::v1::NextStart;
use storage::datadir::DataDir;
use tokio::sync::Mutex;

use crate::api::Api;
use crate::{auth, startup};

/// What a start reads, apart from the TLS files.
pub(super) struct Files {
    directory: DataDir,
    auth_token: String,
}

impl Files {
    pub(super) fn of(config: &Config) -> Arc<Mutex<Self>> {
        let (directory, auth_token) = (startup::directory(config), config.auth_token.clone());
        Arc::new(Mutex::new(Self { directory, auth_token }))
    }

    fn examine(&self, tls: &Tls) -> NextStart {
        // An error may only mean that the process has run out of descriptors.
        let has_log = startup::is_initialized(&self.directory).unwrap_or(true);
        let parts = [
            (self.directory.database().exists(), "Its database file is missing."),
            (has_log, "Its write-ahead log is missing."),
            (tls.would_load(Endpoint::Client), "Its client certificate, key or CA does not load."),
            (tls.would_load(Endpoint::Peer), "Its peer certificate, key or CA does not load."),
            (auth::check_auth_token(&self.auth_token).is_ok(), "Its token key does not load."),
        ];
        let failed = parts.into_iter().filter(|(is_intact, _)| !is_intact);
        NextStart { obstacles: failed.map(|(_, text)| text.to_owned()).collect() }
    }
}

/// Reads the files as they are now.
pub(super) async fn check(api: &Api) -> Option<NextStart> {
    let files = Arc::clone(&api.overview.files).lock_owned().await;
    let tls = Arc::clone(&api.overview.tls);
    tokio::task::spawn_blocking(move || files.examine(&tls)).await.ok()
}
