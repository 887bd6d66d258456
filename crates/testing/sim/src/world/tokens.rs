//! Exchanges and stores the members' tables of tokens, and checks that no idle token returns.
//!
//! *Contract.* Mirrors `server::access::auth::lasting`. A periodic round lasts until the next one,
//! so that tables arrive late. The world takes the place of the read index.

use std::time::Duration;

use base::{Clock, LogIndex, MemberId, Moment};
use store::auth::{TokenDigest, TokenTable};
use worker::token_file::TokenFile;

use super::{Failure, World};
use crate::checkers::Violation;
use crate::plan::TOKEN_TTL;

/// By how much the drift of clocks may lengthen a token's TTL.
const DRIFT_MAX: Duration = Duration::from_millis(TOKEN_TTL.as_secs() * 50);

/// A round of requests whose responses are on their way.
pub(crate) struct Round {
    /// When the requests were sent, on the member's clock.
    sent: Moment,
    /// The last entry that any member had applied by then.
    read_index: LogIndex,
    tables: Vec<Vec<u8>>,
}

impl World {
    /// Ends a member's round, writes its file, and begins the next round.
    pub(super) fn exchange_tokens(&mut self, id: MemberId) {
        if self.paused_until(id).is_some() {
            return;
        }
        let next = self.begin_round(id, &[]);
        let ended = self.member(id).and_then(|it| std::mem::replace(&mut it.token_round, next));
        self.end_round(id, ended);
        // The file assumes that the wall clock does not go back, which it does in these runs.
        if self.plan.backups.is_none() {
            self.with_token_file(id, |file| file.save());
        }
    }

    /// Runs a whole round for the `wanted` tokens, or for all tokens.
    pub(crate) fn ask_peers(&mut self, id: MemberId, wanted: &[TokenDigest]) {
        let round = self.begin_round(id, wanted);
        self.end_round(id, round);
    }

    fn begin_round(&self, id: MemberId, wanted: &[TokenDigest]) -> Option<Round> {
        let answering =
            self.reachable(id).into_iter().filter(|it| self.paused_until(*it).is_none());
        let tables = answering.filter_map(|other| self.member_ref(other)).map(|other| {
            TokenTable::of(&other.shared(), self.identity.cluster, wanted, other.now()).encode()
        });
        let last = self.history.log.applied.last_key_value();
        let read_index = last.map_or(LogIndex(0), |((index, _), _)| *index);
        Some(Round { sent: self.member_ref(id)?.now(), read_index, tables: tables.collect() })
    }

    fn end_round(&self, id: MemberId, round: Option<Round>) {
        let (Some(member), Some(round)) = (self.member_ref(id), round) else { return };
        if member.status().applied >= round.read_index {
            member.shared().tokens().caught_up(round.sent);
        }
        for table in round.tables.iter().filter_map(|bytes| TokenTable::decode(bytes)) {
            table.merge_into(&member.shared(), self.identity.cluster, round.sent);
        }
    }

    /// Reads or writes the file of a running member. As in a server, an error only loses tokens.
    pub(super) fn with_token_file(
        &self,
        id: MemberId,
        work: fn(&TokenFile<'_>) -> std::io::Result<()>,
    ) {
        let Some(member) = self.member_ref(id) else { return };
        let (files, clock): (_, &dyn Clock) = (&member.files, &*self.slots[&id].setup.clock);
        let (store, cluster) = (&member.shared(), self.identity.cluster);
        drop(work(&TokenFile { disk: &*files.disk, dir: &files.dir, store, cluster, clock }));
    }

    /// Notes that a member has recognized a token. Fails if the token was idle for its TTL.
    pub(crate) fn token_used(&mut self, token: &str) -> Result<(), Failure> {
        let now = self.now();
        let last_use = self.clients.token_uses.insert(token.to_owned(), now).or_else(|| {
            let login = LogIndex(token.split_once('.')?.1.parse().ok()?).next();
            let applied = self.history.log.applied.range((login, MemberId::NONE)..);
            applied.take_while(|((index, _), _)| *index == login).map(|(_, at)| *at).min()
        });
        match last_use.map(|at| now - at).filter(|idle| *idle > TOKEN_TTL + DRIFT_MAX) {
            Some(idle) => {
                Err(Violation::new("access", format!("{token} was idle for {idle:?}")).into())
            }
            None => Ok(()),
        }
    }
}
