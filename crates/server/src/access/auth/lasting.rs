//! Keeps a simple token that is in use valid, at every member and through restarts.
//!
//! ```text
//!  four times per TTL ─► read index ─► POST /members/tokens at each peer ─► merge
//!  an unknown token ───► the same round, shared, and only for the tokens that wait
//!  every few seconds ──► open calls count as use; the table goes to `member/tokens`
//! ```
//!
//! *Invariants.* A member accepts tables only as responses from the members that it is connected to
//! for raft. That connection excludes removed members and those of another restore, whose auth
//! revisions belong to another history.
//!
//! *Absent.* Which tables are valid: see [`TokenTable`] and [`TokenFile`].

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use discovery::peers::readable;
use grpc::Status;
use logging::Throttle;
use node::requests::Rejected;
use parking_lot::Mutex;
use storage::datadir::DataDir;
use storage::disk::Real;
use store::auth::{TokenDigest, TokenTable};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use worker::token_file::TokenFile;

use crate::resources::periodic::Ticker;
use crate::state::core::Core;
use crate::state::members::other_members;

/// The most requests that wait for the next round. Further unknown tokens are rejected at once.
const UNKNOWN_MAX: usize = 1_024;

/// How often a round asks for tokens that the peers list at another auth revision.
const ATTEMPTS_MAX: usize = 8;

/// The pause after a round for unknown tokens, or after a failed read index.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// The longest interval at which open calls count as use, and the file is written.
const UPKEEP_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// An unknown token. Dropping the sender ends the wait of its request.
type Unknown = (TokenDigest, oneshot::Sender<()>);

/// What a member needs to keep simple tokens valid.
pub(crate) struct Lasting {
    directory: DataDir,
    /// The number of open calls of each token.
    open_calls: Mutex<BTreeMap<TokenDigest, usize>>,
    unknown: Mutex<Vec<Unknown>>,
    has_unknown: Notify,
    /// Whether the member has stopped, and no longer owns the file. Locked while it is written.
    is_stopped: Mutex<bool>,
    log_throttle: Throttle,
}

/// Counts a token as used until it is dropped. It never makes a token valid.
pub(crate) struct InUse(Arc<Lasting>, TokenDigest);

impl Drop for InUse {
    fn drop(&mut self) {
        let mut open_calls = self.0.open_calls.lock();
        let others = open_calls.remove(&self.1).filter(|calls| *calls > 1);
        open_calls.extend(others.map(|calls| (self.1, calls - 1)));
    }
}

impl Lasting {
    pub(super) fn new(directory: DataDir) -> Arc<Self> {
        let (open_calls, unknown, has_unknown, is_stopped, log_throttle) = Default::default();
        Arc::new(Self { directory, open_calls, unknown, has_unknown, is_stopped, log_throttle })
    }

    pub(super) fn hold(self: &Arc<Self>, token: TokenDigest) -> InUse {
        *self.open_calls.lock().entry(token).or_default() += 1;
        InUse(Arc::clone(self), token)
    }

    /// Waits until a peer has supplied a token, or a round that began after this call has ended.
    pub(super) async fn ask_peers(&self, token: TokenDigest) {
        let (sender, ended) = oneshot::channel();
        {
            let mut unknown = self.unknown.lock();
            if unknown.len() >= UNKNOWN_MAX {
                return;
            }
            unknown.push((token, sender));
        }
        self.has_unknown.notify_one();
        let _dropped = ended.await;
    }

    /// Reads the file, and starts the tasks. Call this as soon as the database is open, because the
    /// file counts only at its auth revision.
    pub(crate) fn start(self: &Arc<Self>, core: &Arc<Core>) {
        self.with_file(core, "read", |file| file.load());
        let interval = (core.store.tokens().ttl() / 4).min(UPKEEP_INTERVAL_MAX);
        net::spawn(Arc::clone(self).serve_unknown(Arc::clone(core)));
        net::spawn(Arc::clone(self).count_open_calls(Arc::clone(core), interval));
        let (lasting, core) = (Arc::clone(self), Arc::clone(core));
        net::spawn(async move {
            loop {
                sleep(interval).await;
                lasting.save(&core, false).await;
            }
        });
    }

    /// Writes the file. After the `last` time, another process may own the directory.
    pub(crate) async fn save(self: &Arc<Self>, core: &Arc<Core>, is_last: bool) {
        let (lasting, core) = (Arc::clone(self), Arc::clone(core));
        let saving = tokio::task::spawn_blocking(move || {
            let mut is_stopped = lasting.is_stopped.lock();
            if !*is_stopped {
                lasting.with_file(&core, "write", |file| file.save());
            }
            *is_stopped |= is_last;
        });
        let _cancelled = saving.await;
    }

    fn with_file(&self, core: &Core, verb: &str, work: fn(&TokenFile<'_>) -> io::Result<()>) {
        let (dir, store, cluster) = (&self.directory, &*core.store, core.member.cluster_id());
        if let Err(error) =
            work(&TokenFile { disk: &Real, dir, store, cluster, clock: &*core.clock })
            && self.log_throttle.is_due(verb)
        {
            logging::warn("failed to access member/tokens; clients may have to log in again")
                .field("operation", verb)
                .text("error", &error)
                .emit();
        }
    }

    async fn count_open_calls(self: Arc<Self>, core: Arc<Core>, interval: Duration) {
        let mut ticker = Ticker::every(interval);
        loop {
            ticker.tick().await;
            let tokens: Vec<_> = self.open_calls.lock().keys().copied().collect();
            for token in tokens {
                core.store.tokens().login(token, core.now());
            }
        }
    }

    async fn serve_unknown(self: Arc<Self>, core: Arc<Core>) {
        loop {
            self.has_unknown.notified().await;
            let unknown = std::mem::take(&mut *self.unknown.lock());
            if !unknown.is_empty() && core.store.members().len() > 1 {
                quick_round(&core, unknown).await;
                sleep(ROUND_PAUSE).await;
            }
        }
    }
}

/// Waits for a read index, which dates the logins that the member applies afterwards.
pub(super) async fn catch_up(
    core: &Core,
    read_index: impl Future<Output = Result<(), Rejected>>,
) -> Result<(), Rejected> {
    let began = core.now();
    read_index.await.map(|()| core.store.tokens().caught_up(began))
}

/// Runs a round for which clients wait. A silent peer or a lost quorum delays it only briefly.
pub(crate) async fn quick_round(core: &Arc<Core>, mut unknown: Vec<Unknown>) {
    let election = core.options.election_timeout;
    for _ in 0..ATTEMPTS_MAX {
        let _no_quorum = timeout(election / 4, catch_up(core, core.member.read_index())).await;
        // A listed token stays unknown if users or roles have changed meanwhile.
        if !fetch(core, &mut unknown, election / 2).await || unknown.is_empty() {
            return;
        }
    }
}

/// Fetches the peers' tables four times per TTL.
pub(crate) async fn exchange(core: Arc<Core>) {
    let interval = core.store.tokens().ttl() / 4;
    let within = interval.min(core.options.request_timeout);
    loop {
        // This is needed without authentication too, because a login may follow `auth enable`.
        while catch_up(&core, core.member.read_index()).await.is_err() {
            sleep(ROUND_PAUSE).await;
        }
        let mut none = Vec::new();
        tokio::join!(fetch(&core, &mut none, within), sleep(interval));
    }
}

/// Merges the peers' tables of the `unknown` tokens, or their whole tables if there is none.
/// Returns whether any table has listed a token.
async fn fetch(core: &Arc<Core>, unknown: &mut Vec<Unknown>, within: Duration) -> bool {
    let transport = core.member.transport().filter(|_| core.store.auth().is_enabled());
    let Some(transport) = transport else { return false };
    let wanted: Bytes = unknown.iter().flat_map(|(token, _)| token.0).collect();
    let (mut asking, sent) = (JoinSet::new(), core.now());
    for (id, urls) in other_members(&core.member) {
        for url in readable(&urls).filter(|_| transport.active_since(id).is_some()) {
            let (client, wanted, core) = (transport.client(), wanted.clone(), Arc::clone(core));
            asking.spawn(async move {
                let bytes = client.tokens(&url, wanted, within).await.ok()?;
                let (store, cluster) = (Arc::clone(&core.store), core.member.cluster_id());
                let merge = move || {
                    let table = TokenTable::decode(&bytes).filter(|it| !it.is_empty());
                    table.map(|it| it.merge_into(&store, cluster, sent))
                };
                core.pool.run(merge).await.ok()?
            });
        }
    }
    let mut has_listed = false;
    while let Some(merged) = asking.join_next().await {
        has_listed |= matches!(merged, Ok(Some(())));
        // The waiting request is a use of its token.
        unknown.retain(|(token, _)| core.store.tokens().login(*token, core.now()).is_none());
        if unknown.is_empty() && !wanted.is_empty() {
            break;
        }
    }
    has_listed
}

/// The response to a peer that wants the tokens with these digests, or all tokens.
pub(crate) async fn answer(core: &Arc<Core>, wanted: Bytes) -> Result<Vec<u8>, Status> {
    let (own, cluster) = (Arc::clone(core), core.member.cluster_id());
    let table = move || {
        let wanted: Vec<_> = wanted.as_chunks().0.iter().copied().map(TokenDigest).collect();
        TokenTable::of(&own.store, cluster, &wanted, own.now()).encode()
    };
    core.pool.run(table).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::poll_once;

    #[tokio::test]
    async fn one_unknown_token_too_many_does_not_wait() {
        let (lasting, token) = (Lasting::new(DataDir::new("unused")), TokenDigest::of("a.1"));
        let mut calls: Vec<_> =
            (0..=UNKNOWN_MAX).map(|_| Box::pin(lasting.ask_peers(token))).collect();
        let waits = calls.iter_mut().map(|call| poll_once(call.as_mut()).is_pending());
        assert!(waits.eq((0..=UNKNOWN_MAX).map(|number| number < UNKNOWN_MAX)));
    }

    #[test]
    fn a_token_is_in_use_until_its_last_call_ends() {
        let (lasting, token) = (Lasting::new(DataDir::new("unused")), TokenDigest::of("a.1"));
        let (first, second) = (lasting.hold(token), lasting.hold(token));
        drop(first);
        assert!(lasting.open_calls.lock().contains_key(&token));
        drop(second);
        assert!(lasting.open_calls.lock().is_empty());
    }
}
