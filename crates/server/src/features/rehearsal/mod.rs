//! Rehearses the return of a running member: its next start, and with `--auto-join` its start on an
//! empty disk. Also reports equal names, and a continuous backup that no member continues.
//!
//! ```text
//!  a minute has passed ─────────┐                     ┌─► the log, when an obstacle comes or goes
//!  members or users change ─────┼─► a round ─► Ledger ┤
//!  the member's state is asked ─┘                     └─► Readings.reports ─► doctor
//! ```
//!
//! *Invariants.*
//! 1. A round runs the code of the real start wherever that code has no side effect.
//! 2. It changes neither the cluster nor the member's health.
//! 3. A member that does not answer is no obstacle, because it may only be restarting.
//! 4. One round runs at a time, so a stalled disk holds one thread.

mod backup;
mod ledger;
mod list;
mod login;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::Config;
use member::Member;
use parking_lot::Mutex;
use process::tls::Tls;
use proto::quorate::v1::{HistoryReport, NextStart};
use store::auth::Auth;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::overview_state::Overview;
use crate::access::auth::Authenticator;
use ledger::{Concern, Ledger, Obstacle, Verdict};

/// The time between two rounds of a member that nobody asks.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// The same while a verdict is still open.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// How often the member looks for a change of the members or the users.
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);

/// For how long after its end a round answers further callers.
const REUSE_TIME: Duration = Duration::from_secs(1);

/// How long a caller waits for a new round, before it gets the earlier results.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The results of the rehearsal.
pub(crate) struct Rehearsal {
    tls: Arc<Tls>,
    ledger: Mutex<Ledger>,
    asked: Notify,
    /// The end of the last round.
    ended: watch::Sender<Option<Instant>>,
}

impl Rehearsal {
    pub(crate) fn new(tls: Arc<Tls>) -> Self {
        let ended = watch::Sender::new(None);
        Self { tls, ledger: Mutex::default(), asked: Notify::new(), ended }
    }

    /// The present obstacles, so that an operator sees the effect of an edit before a restart.
    pub(crate) async fn reports(&self) -> Vec<HistoryReport> {
        let mut ended = self.ended.subscribe();
        if ended.borrow_and_update().is_some_and(|it| it.elapsed() > REUSE_TIME) {
            self.asked.notify_one();
            let _late = timeout(WAIT_MAX, ended.changed()).await;
        }
        self.ledger.lock().reports()
    }

    /// Repeats the rehearsal for as long as the member runs.
    pub(crate) async fn run(
        &self,
        member: &Member,
        auth: &Authenticator,
        overview: &Overview,
        config: Config,
    ) {
        let inputs = || (member.store().members(), member.store().auth().read(Auth::revision));
        let (mut list, mut login) = (list::Memory::default(), login::Memory::default());
        loop {
            let judged = inputs();
            let members = &judged.0;
            self.note(Concern::Names, names(members));
            let rejoin = async {
                let Some(found) = overview.next_start(member.clone()).await else { return };
                self.note(Concern::Restart, of_settings(found.settings));
                self.note(Concern::Files, of_files(found.files));
                let (verdict, endpoints) = list.rehearse(&found.next, member, members).await;
                let is_unknown = verdict == Verdict::Unknown;
                self.note(Concern::List, verdict);
                if !is_unknown {
                    let verdict = login.rehearse(&found.next, &self.tls, member, auth, endpoints);
                    self.note(Concern::Login, verdict.await);
                }
            };
            let backup =
                async { self.note(Concern::Backup, backup::check(&config, member, members).await) };
            tokio::join!(rejoin, backup);
            let end = Instant::now();
            self.ended.send_replace(Some(end));
            let is_open = self.ledger.lock().is_open();
            let interval = if is_open { RETRY_INTERVAL } else { IDLE_INTERVAL };
            while timeout(CHANGE_INTERVAL, self.asked.notified()).await.is_err()
                && end.elapsed() < interval
                && inputs() == judged
            {}
        }
    }

    fn note(&self, concern: Concern, verdict: Verdict) {
        let change = self.ledger.lock().note(concern, verdict, Instant::now());
        change.iter().for_each(|change| change.log(concern));
    }
}

fn of_settings(failures: Vec<(&str, String)>) -> Verdict {
    if failures.is_empty() {
        return Verdict::Clear;
    }
    let (causes, errors): (Vec<_>, Vec<_>) = failures.into_iter().unzip();
    let remedy =
        "correct the file or put it back before the member stops; the member's log has the error";
    Verdict::Blocked(Obstacle {
        error: errors.join("; "),
        ..Obstacle::new(causes.join("; "), remedy)
    })
}

fn of_files(found: Option<NextStart>) -> Verdict {
    match found {
        None => Verdict::Unknown,
        Some(found) if found.obstacles.is_empty() => Verdict::Clear,
        Some(found) => Verdict::Blocked(Obstacle::new(
            found.obstacles.join(" "),
            "keep the member running, because it may have the only copy of the data, and follow \
             the advice of `quorate ctl doctor`",
        )),
    }
}

/// Finds members with equal names. A member that has been added has no name until it starts.
fn names(members: &[store::Member]) -> Verdict {
    let mut ids = BTreeMap::<_, Vec<_>>::new();
    for member in members.iter().filter(|it| !it.name.is_empty()) {
        ids.entry(&member.name).or_default().push(member.id.to_string());
    }
    let shared = ids.iter().filter(|(_, ids)| ids.len() > 1);
    let lines = Vec::from_iter(
        shared.map(|(name, ids)| format!("members {} have the same name {name:?}", ids.join(", "))),
    );
    if lines.is_empty() {
        return Verdict::Clear;
    }
    Verdict::Blocked(Obstacle::new(
        format!("{}, so commands and --initial-cluster cannot tell them apart", lines.join("; ")),
        "give each member its own --name, also in --initial-cluster, and restart one member at a \
         time on its data",
    ))
}

#[cfg(test)]
mod tests {
    use base::MemberId;

    use super::*;

    #[test]
    fn only_started_members_have_equal_names() {
        let judge = |all: &[&str]| {
            let member = |(id, name): (u64, &&str)| store::Member {
                id: MemberId(id),
                name: (*name).to_owned(),
                ..store::Member::default()
            };
            names(&Vec::from_iter((1..).zip(all).map(member)))
        };
        assert_eq!(judge(&["a", "b", "", ""]), Verdict::Clear);
        let Verdict::Blocked(found) = judge(&["a", "b", "a"]) else { panic!("not reported") };
        assert!(found.finding.starts_with("members 1, 3 have the same name \"a\""), "{found:?}");
    }
}
