//! Limits of a cluster that several teams share: what a user may ask for in a second, and what may
//! be stored under a prefix.
//!
//! ```text
//!  --limits ─► rules, read again when the file changes
//!  Call::open ─► account of the user ─► at once │ after a short wait │ too many requests
//!  Api::plan ──► what is stored (counted by a watch) + the request ──► fits │ no space
//! ```
//!
//! *Invariants.*
//! 1. Without the flag nothing is limited and nothing counted, as in etcd.
//! 2. Requests that keep leases, locks and leaders alive, and those for the member's status, are
//!    served whatever the user's rate is (`plan::Urgency`).
//! 3. A full prefix accepts deletions, and new values that are not longer.
//!
//! *Absent.* Cluster-wide limits: each member counts its own requests.

mod rate;
mod rules;
mod stored;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::LeaseId;
use config::Config;
use node::requests::Rejected;
use node::requests::plan::{Request, Urgency};
use parking_lot::RwLock;
use store::Shared;
use telemetry::log;
use telemetry::metrics::Counter;

use crate::auth::{Authenticator, Caller, Throttle};
use crate::core::Core;
use crate::ticker::Ticker;
use rules::Rules;
use stored::Stored;

pub(crate) use rate::Account;

/// How often the file is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Users with an account. Idle ones are removed beyond it.
const ACCOUNTS_MAX: usize = 65_536;

/// The rules of the file, and how much of them is used.
pub(crate) struct Limits {
    path: String,
    rules: RwLock<Arc<Rules>>,
    accounts: RwLock<BTreeMap<Arc<str>, Arc<Account>>>,
    pub(crate) stored: Stored,
    pub(crate) refused: Counter,
    log_throttle: Throttle,
}

impl Limits {
    /// Reads the file; nothing without the flag.
    pub(crate) fn new(config: &Config) -> Result<Option<Self>, String> {
        if config.limits.is_empty() {
            return Ok(None);
        }
        let rules = Rules::read(&config.limits).map_err(|why| format!("--limits: {why}"))?;
        Ok(Some(Self {
            path: config.limits.clone(),
            rules: RwLock::new(Arc::new(rules)),
            accounts: RwLock::default(),
            stored: Stored::default(),
            refused: Counter::default(),
            log_throttle: Throttle::default(),
        }))
    }

    /// Admits a request of so many bytes, perhaps after a delay. The rest of the call's traffic is
    /// charged to the returned account.
    pub(crate) async fn enter(
        &self,
        core: &Core,
        (auth, caller): (&Authenticator, &Caller),
        request: &dyn Request,
        bytes: usize,
    ) -> Result<Option<Arc<Account>>, Rejected> {
        let urgency = request.urgency();
        if urgency == Urgency::Always {
            return Ok(None);
        }
        let user = auth.known_user(core, caller);
        let user =
            if user.is_empty() { caller.certificate().cloned().unwrap_or(user) } else { user };
        let Some(account) = self.account(&user, core) else { return Ok(None) };
        let now = core.now().as_nanos();
        if is_urgent(urgency, &core.store) {
            account.charge(1, bytes, now);
            return Ok(Some(account));
        }
        let Some(wait) = account.reserve(bytes, now) else {
            self.refused.increment();
            if self.log_throttle.is_due(&user) {
                log::warn("too many requests").field("user-name", &*user).emit();
            }
            account.refuse().await;
            return Err(Rejected::TooManyRequests);
        };
        if wait > Duration::ZERO {
            tokio::time::sleep(wait).await;
        }
        Ok(Some(account))
    }

    /// The account of a user whom the rules limit.
    fn account(&self, user: &Arc<str>, core: &Core) -> Option<Arc<Account>> {
        if let Some(account) = self.accounts.read().get(user) {
            return Some(Arc::clone(account));
        }
        let rates = self.rules.read().rates(user)?;
        let mut accounts = self.accounts.write();
        if accounts.len() >= ACCOUNTS_MAX {
            let now = core.now().as_nanos();
            accounts.retain(|_, account| !account.is_idle(now));
        }
        let account =
            accounts.entry(Arc::clone(user)).or_insert_with(|| Arc::new(Account::new(rates)));
        Some(Arc::clone(account))
    }

    /// Whether what a request may store fits under its prefixes.
    pub(crate) fn check(&self, store: &Shared, request: &dyn Request) -> Result<(), Rejected> {
        let Some(prefix) = self.stored.full(store, request) else { return Ok(()) };
        self.refused.increment();
        if self.log_throttle.is_due(&prefix) {
            log::warn("no space under a prefix").field("prefix", &prefix).emit();
        }
        Err(Rejected::NoSpace)
    }

    fn adopt(&self, rules: Rules, core: &Arc<Core>) {
        self.stored.limit(&rules.prefixes, core);
        let rules = Arc::new(rules);
        *self.rules.write() = Arc::clone(&rules);
        self.accounts.write().retain(|user, account| match rules.rates(user) {
            Some(rates) => {
                account.set(rates);
                true
            }
            None => false,
        });
    }
}

/// Whether a request is about a lock or an election: its key ends with the id of a live lease.
fn is_urgent(urgency: Urgency<'_>, store: &Shared) -> bool {
    match urgency {
        Urgency::None => false,
        Urgency::Always | Urgency::Counted => true,
        Urgency::Leased(key) => {
            let name = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
            let lease = std::str::from_utf8(name).ok().filter(|_| name.len() < key.len());
            let lease = lease.and_then(|name| i64::from_str_radix(name, 16).ok());
            lease.is_some_and(|lease| store.lessor().exists(LeaseId(lease)))
        }
    }
}

/// Starts to count what is stored, and to follow changes of the file.
pub(crate) fn start(limits: &Arc<Limits>, core: &Arc<Core>) {
    let rules = limits.rules.read().clone();
    limits.stored.limit(&rules.prefixes, core);
    tokio::spawn(follow(Arc::downgrade(core), Arc::downgrade(limits), limits.path.clone()));
}

async fn follow(core: Weak<Core>, limits: Weak<Limits>, path: String) {
    let mut before = std::fs::read(&path).ok();
    let ticker = Ticker::every(CHECK_INTERVAL);
    loop {
        ticker.tick().await;
        let asked = path.clone();
        let read_file = move || (std::fs::read(&asked).ok(), Rules::read(&asked));
        // Only a stop of the process takes the work away.
        let Ok((seen, read)) = tokio::task::spawn_blocking(read_file).await else { return };
        let (Some(core), Some(limits)) = (core.upgrade(), limits.upgrade()) else { return };
        if seen == before {
            continue;
        }
        before = seen;
        match read {
            Ok(rules) => {
                limits.adopt(rules, &core);
                log::info("read the limits again").field("path", &path).emit();
            }
            Err(why) => {
                log::warn("the limits are refused; nothing is changed").field("error", &why).emit()
            }
        }
    }
}
