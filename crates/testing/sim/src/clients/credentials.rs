//! Logs simulated clients in, and verifies their credentials.
//!
//! *Absent.* Cryptography: every password, certificate and signature counts as correct.

use base::MemberId;
use node::requests::authorization::Principal;
use proto::etcdserverpb::{InternalAuthenticateRequest, InternalRaftRequest};
use store::auth::{AuthAnswer, ROOT};
use store::{Response, Shared};

use super::admin::ANN;
use super::{Clients, Waiter, Waits, propose};
use crate::checkers::access::{AuthVersion, Credentials};
use crate::checkers::rights::Who;
use crate::history::{ClientId, Outcome};
use crate::member::Member;
use crate::world::{Failure, World};

/// The state of users and roles that a member has applied.
pub(crate) fn auth_version(store: &Shared) -> AuthVersion {
    store.auth().read(|auth| (auth.revision(), auth.is_enabled()))
}

/// Verifies credentials as `server::access::auth` does.
pub(crate) fn verify(member: &Member, credentials: &Credentials) -> Principal {
    match credentials {
        Credentials::None => Principal::Anonymous,
        Credentials::Certificate(user) => Principal::named(&member.shared(), (*user).into()),
        Credentials::Simple(_, _, token) | Credentials::Guessed(token) => {
            Principal::of_token(&member.shared(), token, member.now(), &|| member.status().applied)
        }
        Credentials::Signed(user, at) => Principal::Signed((*user).into(), *at),
        Credentials::Running(user, at) => Principal::Running((*user).into(), *at),
    }
}

/// The log entry of a login.
pub(crate) fn login(user: &str, secret: &str) -> InternalRaftRequest {
    let (name, simple_token) = (user.into(), secret.into());
    let login = InternalAuthenticateRequest { name, simple_token, password: String::new() };
    InternalRaftRequest { authenticate: Some(login), ..Default::default() }
}

impl Clients {
    /// Every second caller has limited permissions.
    fn user_of(&self, client: ClientId) -> &'static str {
        if self.callers.contains_key(&client) && client.0 % 2 == 1 { ANN } else { ROOT }
    }

    pub(super) fn logged_in(&mut self, client: ClientId, outcome: Outcome) {
        if let Outcome::Answered(Response::Auth(answer)) = outcome
            && let AuthAnswer::LoggedIn { token, revision, .. } = answer
        {
            let token = Credentials::Simple(self.user_of(client), revision, token);
            self.credentials.insert(client, token);
        }
    }
}

impl World {
    /// Verifies the credentials of a call, and checks that a recognized token was not idle.
    pub(super) fn principal(
        &mut self,
        at: MemberId,
        credentials: &Credentials,
    ) -> Result<Principal, Failure> {
        let principal = self.member(at).map(|it| verify(it, credentials)).unwrap_or_default();
        if let (Principal::Token(..), Some(token)) = (&principal, credentials.token()) {
            self.token_used(token)?;
        }
        Ok(principal)
    }

    /// The newest users and roles that any member has applied.
    pub(crate) fn newest_auth(&self) -> AuthVersion {
        self.running().map(|member| auth_version(&member.shared())).max().unwrap_or_default()
    }

    /// Returns the credentials for a client's call. A caller without a token uses its certificate,
    /// and logs in for its later calls.
    pub(super) fn credentials(&mut self, client: ClientId, at: MemberId) -> Credentials {
        if let Some(known) = self.clients.credentials.get(&client) {
            return known.clone();
        }
        let user = self.clients.user_of(client);
        if self.clients.callers.contains_key(&client)
            && let Some(member) = self.member(at)
            && let (revision, true) = auth_version(&member.shared())
        {
            if revision.is_multiple_of(2) {
                self.clients.credentials.insert(client, Credentials::Signed(user, revision));
            } else {
                let request = propose(member, login(user, "secret"), Who::default());
                self.clients.waiting.insert((at, Waits::Request(request)), Waiter::Login(client));
            }
        }
        Credentials::Certificate(user)
    }
}
