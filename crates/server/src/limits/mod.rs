//! Limits of a cluster that several teams share: what a user may ask for in a second, and what may
//! be stored under a prefix.
//!
//! ```text
//!  --limits ─► rules, read again when the file changes
//!  pace ──────────► account of the user ─► at once │ after a wait │ too many requests
//!  reserve_space ─► stored (counted by a watch) + writes in progress + this one ─► fits │ no space
//! ```
//!
//! *Invariants.*
//! 1. Without the flag nothing is limited and nothing counted, as in etcd.
//! 2. Too many ordinary requests cost their user no lease, lock, watch or login (`RateClass`).
//! 3. A full prefix accepts deletions, and new values that are not longer.
//!
//! *Absent.* Cluster-wide rates: each member counts its own requests.

mod counter;
mod queue;
mod rate;
mod rules;
mod stored;
mod usage;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::Config;
use node::requests::plan::{RateClass, Request};
use node::requests::{Code, Rejected};
use parking_lot::RwLock;
use store::auth::Need;
use telemetry::log;
use telemetry::metrics::Counter;

use crate::auth::Throttle;
use crate::core::Core;
use crate::ticker::Ticker;
use rate::{Account, Cost};
use rules::Rules;
use stored::{Reservation, Stored};
use usage::Refusal;

/// How often the file is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Users with an account. Idle ones are removed beyond it.
const ACCOUNTS_MAX: usize = 65_536;

/// The account that a response is charged to.
#[derive(Clone)]
pub(crate) struct Meter {
    account: Arc<Account>,
    class: RateClass,
}

impl Meter {
    /// Charges bytes that were sent.
    pub(crate) fn charge(&self, bytes: usize) {
        self.account.charge(self.class, bytes);
    }
}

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

    /// Admits a permitted request of so many bytes, perhaps after a delay.
    pub(crate) async fn pace(
        &self,
        core: &Core,
        user: &Arc<str>,
        request: &dyn Request,
        bytes: usize,
    ) -> Result<Option<Meter>, Rejected> {
        let class = request.rate_class(&core.store);
        let account = if class == RateClass::Exempt { None } else { self.account(user) };
        let Some(account) = account else { return Ok(None) };
        let key = if class == RateClass::Ordinary { Vec::new() } else { first_key(request) };
        if account.pace(class, &key, Cost { requests: request.weight(), bytes }).await {
            return Ok(Some(Meter { account, class }));
        }
        self.refused.increment();
        if self.log_throttle.is_due(user) {
            log::warn("too many requests").field("user-name", &**user).emit();
        }
        account.delay_refusal().await;
        Err(Rejected::TooManyRequests)
    }

    /// Delays the refusal of a request that is invalid or not permitted, if there are too many.
    pub(crate) async fn slow_refusal(&self, core: &Core, user: &Arc<str>, request: &dyn Request) {
        if request.rate_class(&core.store) != RateClass::Exempt
            && let Some(account) = self.account(user)
        {
            account.pace_refused().await;
        }
    }

    /// The account of a user whom the rules limit.
    fn account(&self, user: &Arc<str>) -> Option<Arc<Account>> {
        if let Some(account) = self.accounts.read().get(user) {
            return Some(Arc::clone(account));
        }
        // The rules stay locked, so that no account is created with rates that were just replaced.
        let rules = self.rules.read();
        let rates = rules.rates(user)?;
        let mut accounts = self.accounts.write();
        if accounts.len() >= ACCOUNTS_MAX {
            accounts.retain(|_, account| !account.is_idle());
        }
        let account =
            accounts.entry(Arc::clone(user)).or_insert_with(|| Arc::new(Account::new(rates)));
        Some(Arc::clone(account))
    }

    /// Calls `visit` with each limited user that has sent requests, and their number.
    pub(crate) fn each_account(&self, mut visit: impl FnMut(&str, u64)) {
        self.accounts.read().iter().for_each(|(user, account)| visit(user, account.requests.get()));
    }

    /// Reserves what a write may add under its prefixes.
    pub(crate) async fn reserve_space(
        &self,
        core: &Core,
        request: &dyn Request,
    ) -> Result<Reservation, Rejected> {
        self.stored.reserve(core, request).await.map_err(|refusal| {
            let Refusal::Full { prefix, limit } = refusal else { return Rejected::Timeout };
            self.refused.increment();
            if self.log_throttle.is_due(&prefix) {
                log::warn("no space under a prefix").field("prefix", &prefix).emit();
            }
            let text = format!("{}: prefix {prefix:?} is limited to {limit}", Rejected::NoSpace);
            Rejected::Other(Code::ResourceExhausted, text)
        })
    }

    fn adopt(&self, rules: Rules, core: &Arc<Core>) {
        self.stored.limit(&rules.prefixes, core);
        let rules = Arc::new(rules);
        *self.rules.write() = Arc::clone(&rules);
        self.accounts.write().retain(|user, account| {
            // Also for a user who is no longer limited, whose requests may be waiting.
            let rates = rules.rates(user);
            account.set(rates.unwrap_or_default());
            rates.is_some()
        });
    }
}

/// The first key that a request accesses; empty if it has none.
fn first_key(request: &dyn Request) -> Vec<u8> {
    let mut first = None;
    let _never_refused = request.accesses(&mut |need| {
        if let Need::Keys(_, key, _) = need {
            first.get_or_insert_with(|| key.to_vec());
        }
        Ok(())
    });
    first.unwrap_or_default()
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
        let known = before.clone();
        let read_file = move || {
            let seen = std::fs::read(&asked).ok();
            (seen != known).then(|| (seen, Rules::read(&asked)))
        };
        // Only a stop of the process takes the work away.
        let Ok(changed) = tokio::task::spawn_blocking(read_file).await else { return };
        let (Some(core), Some(limits)) = (core.upgrade(), limits.upgrade()) else { return };
        let Some((seen, read)) = changed else { continue };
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
