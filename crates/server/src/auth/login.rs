//! Handles logins and other requests that carry a password. The password is checked or hashed
//! before the request goes into the raft log.

use node::requests::{Code, Rejected};
use proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthenticateRequest, AuthenticateResponse,
    InternalAuthenticateRequest, InternalRaftRequest,
};
use store::auth::{AuthAnswer, password};
use store::{ApplyError, Response};

use super::{Authenticator, Tokens, passwords, unknown};
use crate::core::Core;

/// How often a login is retried because users or roles changed during the attempt. etcd retries
/// until the client's deadline.
const TRIES_MAX: usize = 256;

/// The alphabet for the random part of a simple token. The entry's log index follows that part.
const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const TOKEN_LETTERS: usize = 16;

/// The error when enabling authentication would lock everybody out. etcd has no such check.
const ROOT_LOCKED_OUT: &str = "etcdserver: root user has no password, and certificates do not log \
                               in without --client-cert-auth; set a password for root before \
                               enabling authentication";

/// Generates the random part of a simple token.
fn random_letters() -> String {
    // 208 is 4 * 52, so bytes below it map evenly onto the 52 letters.
    const UNBIASED_END: u8 = 208;
    let mut word = String::with_capacity(TOKEN_LETTERS);
    while word.len() < TOKEN_LETTERS {
        let bytes = passwords::random::<{ 2 * TOKEN_LETTERS }>();
        let letters = bytes.iter().filter(|byte| **byte < UNBIASED_END);
        let letters = letters.map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]));
        word.extend(letters.take(TOKEN_LETTERS - word.len()));
    }
    word
}

impl Authenticator {
    /// Replaces a new user's password with its hash.
    pub(crate) async fn hash_new(&self, request: &mut AuthUserAddRequest) -> Result<(), Rejected> {
        if request.options.is_some_and(|options| options.no_password) {
            return Ok(());
        }
        let password = std::mem::take(&mut request.password);
        if request.name.is_empty() {
            // A user without a name is rejected when the entry is applied, so skip the slow
            // hashing.
            return Ok(());
        }
        let hashed = self.passwords.hash(password).await?;
        request.hashed_password = password::encode(&hashed);
        Ok(())
    }

    /// Replaces the new password of an existing user with its hash.
    pub(crate) async fn hash_changed(
        &self,
        request: &mut AuthUserChangePasswordRequest,
    ) -> Result<(), Rejected> {
        if !request.password.is_empty() {
            let hashed = self.passwords.hash(std::mem::take(&mut request.password)).await?;
            request.hashed_password = password::encode(&hashed);
        }
        Ok(())
    }

    /// Refuses to enable authentication if root would be unable to log in.
    pub(crate) fn check_enable(&self, core: &Core) -> Result<(), Rejected> {
        let is_usable = self.takes_certificates
            || core.store.auth().read(|auth| {
                auth.is_enabled() || !auth.has_user(store::auth::ROOT) || auth.root_has_password()
            });
        if is_usable {
            return Ok(());
        }
        Err(Rejected::Other(Code::FailedPrecondition, ROOT_LOCKED_OUT.to_owned()))
    }

    /// Checks the password of a login against the latest state of the users.
    pub(crate) async fn check_login(
        &self,
        core: &Core,
        request: &AuthenticateRequest,
    ) -> Result<(), Rejected> {
        self.learner_logins.limit(core, core.read_index()).await?;
        self.check_password(core, &request.name, request.password.clone()).await.map(drop)
    }

    /// Issues a token after [`Self::check_login`]. The password is checked again in case it has
    /// changed since; the check hits the cache if it has not.
    pub(crate) async fn log_in(
        &self,
        core: &Core,
        request: AuthenticateRequest,
    ) -> Result<AuthenticateResponse, Rejected> {
        let AuthenticateRequest { name, password } = request;
        for _ in 0..TRIES_MAX {
            let checked = self.check_password(core, &name, password.clone()).await?;
            let simple_token = match &self.tokens {
                // An etcd member with simple tokens makes a token of every login, even without a
                // secret. So the entry needs a secret even if this member signs its tokens.
                Tokens::Simple | Tokens::Signed(_) => random_letters(),
                Tokens::None => return Err(Rejected::AuthFailed),
            };
            let login = InternalAuthenticateRequest {
                name: name.clone(),
                password: String::new(),
                simple_token,
            };
            let entry =
                InternalRaftRequest { authenticate: Some(login), ..InternalRaftRequest::default() };
            let proposed = async { core.propose(entry).await };
            let response = self.learner_logins.limit(core, proposed).await?;
            let Response::Auth(AuthAnswer::LoggedIn { user, token, revision }) = response else {
                return Err(unknown("internal error: unexpected response to a login"));
            };
            // A signed token holds the auth revision, so a change after the login also makes it
            // stale.
            let newest = match self.tokens {
                Tokens::Signed(_) => core.store.auth().read(store::auth::Auth::revision),
                _ => revision,
            };
            if checked != newest {
                logging::info("revision when password checked became stale; retrying").emit();
                continue;
            }
            let token = match &self.tokens {
                Tokens::Signed(signed) => signed
                    .sign(&user, revision, core.clock.unix_ms() / 1_000)
                    .map_err(|error| unknown(error.to_string()))?,
                _ => token,
            };
            return Ok(AuthenticateResponse { header: None, token });
        }
        Err(Rejected::AuthOldRevision)
    }

    /// Checks a password, and returns the auth revision at which the check was made.
    async fn check_password(
        &self,
        core: &Core,
        name: &str,
        clear: String,
    ) -> Result<u64, Rejected> {
        let found = core.store.auth().read(|auth| auth.password(name));
        let checked = match found {
            Ok((stored, revision)) => {
                let is_right = self.passwords.check(clear, stored).await?;
                if is_right { Ok(revision) } else { Err(ApplyError::AuthFailed) }
            }
            Err(error) => Err(error),
        };
        checked.map_err(|error| {
            if error != ApplyError::AuthNotEnabled {
                let line = logging::warn("invalid authentication was requested")
                    .field("user", name)
                    .text("error", &error);
                self.log_throttled(line, name);
            }
            error.into()
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::tests::{enable_auth, while_roles_change, with_member};

    #[test]
    fn tokens_consist_of_random_letters() {
        let (one, other) = (random_letters(), random_letters());
        assert!(one.len() == TOKEN_LETTERS && one.bytes().all(|byte| byte.is_ascii_alphabetic()));
        assert_ne!(one, other);
    }

    #[tokio::test]
    async fn a_login_fails_only_while_roles_keep_changing() {
        with_member(<_>::default(), async |api| {
            enable_auth(api).await;
            let request = AuthenticateRequest { name: "root".into(), password: "root".into() };
            api.auth.check_login(api, &request).await.unwrap();
            let ended = while_roles_change(api, api.auth.log_in(api, request.clone())).await;
            assert_eq!(ended, (Err(Rejected::AuthOldRevision), TRIES_MAX));
            api.auth.log_in(api, request).await.unwrap();
        })
        .await;
    }
}
