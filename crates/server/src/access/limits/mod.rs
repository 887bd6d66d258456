//! Limits for a cluster that several teams share: request rates per user, and storage per key
//! prefix.
//!
//! ```text
//!  --limits ─► rules, read again when the file changes
//!  pace ──────────► account of the user ─► at once │ after a wait │ too many requests
//!  reserve_space ─► stored (counted by a watch) + writes in progress + this one ─► fits │ no space
//! ```
//!
//! *Invariants.*
//! 1. Without `--limits`, nothing is limited or counted, as in etcd.
//! 2. Leases, locks, watches and logins have their own rates (`RateClass`), so a user does not lose
//!    them by sending too many ordinary requests.
//! 3. A full prefix still accepts deletions, and updates that do not make a value longer.
//!
//! *Absent.* Rates are not cluster-wide: each member counts its own requests.

mod counter;
mod queue;
mod rate;
mod rules;
mod stored;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::Config;
use node::requests::plan::{RateClass, Request};
use node::requests::{Code, Rejected};
use parking_lot::RwLock;
use store::auth::Need;
use telemetry::metrics::Counter;

use crate::resources::periodic;
use crate::settings::start_error::StartError;
use crate::state::core::Core;
use rate::{Account, Cost};
use rules::Rules;
use stored::{Reservation, Stored};
use usage::Refusal;

pub(crate) use rules::check_file;

/// How often the limits file is checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The number of user accounts above which idle accounts are evicted.
const ACCOUNTS_MAX: usize = 65_536;

/// The account that a response is charged to.
#[derive(Clone)]
pub(crate) struct Meter {
    account: Arc<Account>,
    class: RateClass,
}

impl Meter {
    /// Charges the user for response bytes that were sent.
    pub(crate) fn charge(&self, bytes: usize) {
        self.account.charge(self.class, bytes);
    }
}

/// The rules from the limits file, and the current usage under each rule.
#[derive(Default)]
pub(crate) struct Limits {
    path: String,
    rules: RwLock<Arc<Rules>>,
    accounts: RwLock<BTreeMap<Arc<str>, Arc<Account>>>,
    pub(crate) stored: Stored,
    pub(crate) refused: Counter,
}

impl Limits {
    /// Reads the limits file. Returns `None` without `--limits`.
    pub(crate) fn new(config: &Config) -> Result<Option<Self>, StartError> {
        if config.limits.is_empty() {
            return Ok(None);
        }
        let rules = Rules::read(&config.limits)
            .map_err(|why| StartError::Config(format!("--limits: {why}")))?;
        let rules = RwLock::new(Arc::new(rules));
        Ok(Some(Self { path: config.limits.clone(), rules, ..Self::default() }))
    }

    /// A text that is equal on members with equal limits.
    pub(crate) fn meaning(&self) -> String {
        self.rules.read().meaning()
    }

    /// Applies the user's rate limit to an authorized request of size `bytes`. May delay or reject
    /// the request.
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
        account.delay_refusal().await;
        Err(Rejected::TooManyRequests)
    }

    /// Delays the error for an invalid or unauthorized request if the user sends too many of them.
    pub(crate) async fn slow_refusal(&self, core: &Core, user: &Arc<str>, request: &dyn Request) {
        if request.rate_class(&core.store) != RateClass::Exempt
            && let Some(account) = self.account(user)
        {
            account.pace_refused().await;
        }
    }

    /// Returns the user's account, or `None` if no rule limits the user.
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

    /// Calls `visit` with the name and the request count of each limited user that has an account.
    pub(crate) fn each_account(&self, mut visit: impl FnMut(&str, u64)) {
        self.accounts.read().iter().for_each(|(user, account)| visit(user, account.requests.get()));
    }

    /// Reserves the space that a write may add under each limited prefix.
    pub(crate) async fn reserve_space(
        &self,
        core: &Core,
        request: &dyn Request,
    ) -> Result<Reservation, Rejected> {
        self.stored.reserve(core, request).await.map_err(|refusal| {
            let Refusal::Full { prefix, limit } = refusal else { return Rejected::Timeout };
            self.refused.increment();
            let text = format!("{}: prefix {prefix:?} is limited to {limit}", Rejected::NoSpace);
            Rejected::Other(Code::ResourceExhausted, text)
        })
    }

    fn adopt(&self, rules: Rules, core: &Arc<Core>) {
        self.stored.limit(&rules.prefixes, core);
        let rules = Arc::new(rules);
        *self.rules.write() = Arc::clone(&rules);
        self.accounts.write().retain(|user, account| {
            // Update the rates even if the user is no longer limited, because requests may be
            // waiting.
            let rates = rules.rates(user);
            account.set(rates.unwrap_or_default());
            rates.is_some()
        });
    }
}

/// The first key that a request accesses, or an empty key if it accesses none.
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

/// Starts the tasks that count stored data and reload the limits file.
pub(crate) fn start(limits: &Arc<Limits>, core: &Arc<Core>) {
    let rules = limits.rules.read().clone();
    limits.stored.limit(&rules.prefixes, core);
    let core = Arc::downgrade(core);
    periodic::on_file_change(limits, vec![limits.path.clone()], CHECK_INTERVAL, move |limits| {
        let Some(core) = core.upgrade() else { return };
        match Rules::read(&limits.path) {
            Ok(rules) => {
                limits.adopt(rules, &core);
                logging::info("read the limits again").field("path", &limits.path).emit();
            }
            Err(why) => logging::warn("failed to reload the limits; keeping the previous limits")
                .text("error", &why)
                .emit(),
        }
    });
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::compare::CompareTarget;
    use proto::etcdserverpb::request_op::Request as Op;
    use proto::etcdserverpb::{
        Compare, DeleteRangeRequest, LeaseGrantRequest, RequestOp, TxnRequest,
    };
    use proto::v3electionpb::ResignRequest;
    use proto::v3lockpb::{LockRequest, UnlockRequest};

    use super::*;
    use crate::tests::{apply, with_member};

    #[tokio::test]
    async fn a_release_does_not_wait_behind_requests_for_the_lock() {
        with_member(<_>::default(), async |api| {
            let class = |request: &dyn Request| request.rate_class(&api.store);
            assert_eq!(class(&LockRequest::default()), RateClass::Lock);
            assert_eq!(class(&UnlockRequest::default()), RateClass::Release);
            assert_eq!(class(&ResignRequest::default()), RateClass::Release);
            apply(api, LeaseGrantRequest { id: 1, ttl: 600 }).await;
            for target in [CompareTarget::Create, CompareTarget::Mod].map(i32::from) {
                let compare = vec![Compare { key: "l/1".into(), target, ..<_>::default() }];
                let delete = DeleteRangeRequest { key: "l/1".into(), ..<_>::default() };
                let success = vec![RequestOp { request: Some(Op::RequestDeleteRange(delete)) }];
                let release = TxnRequest { compare, success, failure: Vec::new() };
                assert_eq!(class(&release), RateClass::Release);
            }
        })
        .await;
    }

    #[test]
    fn a_full_table_of_accounts_keeps_only_users_in_debt() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "users: [{users: ['*'], bytesPerSecond: 1}]").unwrap();
        let rules = Rules::read(file.path().to_str().unwrap()).unwrap();
        let limits = Limits { rules: RwLock::new(Arc::new(rules)), ..Limits::default() };
        limits.account(&"busy".into()).unwrap().charge(RateClass::Ordinary, 1_000);
        let idle = Arc::new(Account::new(rate::Rates::default()));
        let others = (1..ACCOUNTS_MAX).map(|user| (user.to_string().into(), Arc::clone(&idle)));
        limits.accounts.write().extend(others);
        limits.account(&"new".into()).unwrap();
        assert!(limits.accounts.read().keys().map(|user| &**user).eq(["busy", "new"]));
    }
}
