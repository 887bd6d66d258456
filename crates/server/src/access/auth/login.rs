//! Handles logins and other requests that carry a password. The password is checked or hashed
//! before the request goes into the raft log.

use config::CertificateUser;
use net::RemoteAddress;
use node::requests::{Code, Rejected};
use process::rejection::Fields;
use proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthenticateRequest, AuthenticateResponse,
    InternalAuthenticateRequest, InternalRaftRequest,
};
use store::auth::{Auth, AuthAnswer, ROOT, TokenDigest, password};
use store::{ApplyError, Response};

use super::{Authenticator, Tokens, lasting, unknown};
use crate::access::rejections;
use crate::state::core::{Core, random};

/// Why `auth enable` fails if certificates name their users by URI, and so cannot name root.
const NO_ROOT_URI: &str = "root has no password, and no user named by a URI has the role root, so \
    nobody could administer the cluster; give root a password, or give such a user that role";

/// The alphabet for the random part of a simple token. The entry's log index follows that part.
const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const TOKEN_LETTERS: usize = 16;

/// The error when enabling authentication would lock everybody out. etcd has no such check.
const ROOT_LOCKED_OUT: &str = "etcdserver: root user has no password or an empty one, and \
    certificates do not log in without --client-cert-auth; set a password for root before enabling \
    authentication";

/// Generates the random part of a simple token.
fn random_letters() -> String {
    // 208 is 4 * 52, so bytes below it map evenly onto the 52 letters.
    const UNBIASED_END: u8 = 208;
    let mut word = String::with_capacity(TOKEN_LETTERS);
    while word.len() < TOKEN_LETTERS {
        let bytes = random::<{ 2 * TOKEN_LETTERS }>();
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
    pub(crate) async fn check_enable(&self, core: &Core) -> Result<(), Rejected> {
        let stored = core.store.auth().read(|it| it.hash_of(ROOT).filter(|_| !it.is_enabled()));
        match stored {
            Some(stored) if self.passwords.is_unset(stored.clone()).await? => {
                self.check_root_certificate(core)
            }
            _ => Ok(()),
        }
    }

    /// Checks that a certificate can name an administrator, for a root without a password.
    pub(super) fn check_root_certificate(&self, core: &Core) -> Result<(), Rejected> {
        let has_root_uri = |auth: &Auth| {
            let uris = auth.users().into_iter().filter(|user| net::tls::is_user_uri(user));
            uris.flat_map(|user| auth.roles_of(&user).unwrap_or_default()).any(|role| role == ROOT)
        };
        let reason = match self.certificate_user {
            None => ROOT_LOCKED_OUT,
            Some(CertificateUser::Uri) if !core.store.auth().read(has_root_uri) => NO_ROOT_URI,
            Some(_) => return Ok(()),
        };
        Err(Rejected::Other(Code::FailedPrecondition, reason.to_owned()))
    }

    /// Checks the password of a login against the latest state of the users.
    pub(crate) async fn check_login(
        &self,
        core: &Core,
        request: &AuthenticateRequest,
        client: RemoteAddress,
    ) -> Result<(), Rejected> {
        self.learner_logins.limit(core, lasting::catch_up(core, core.read_index())).await?;
        self.check_password(core, &request.name, request.password.clone(), client).await.map(drop)
    }

    /// Issues a token after [`Self::check_login`].
    pub(crate) async fn log_in(
        &self,
        core: &Core,
        request: AuthenticateRequest,
        client: RemoteAddress,
    ) -> Result<AuthenticateResponse, Rejected> {
        let AuthenticateRequest { name, password } = request;
        if matches!(self.tokens, Tokens::None) {
            return Err(Rejected::AuthFailed);
        }
        // An etcd member with simple tokens makes a token of every login, even without a secret. So
        // the entry needs a secret even if this member signs its tokens.
        let simple_token = random_letters();
        let login = InternalAuthenticateRequest { name, password: String::new(), simple_token };
        let entry = InternalRaftRequest { authenticate: Some(login), ..Default::default() };
        let response = self.learner_logins.limit(core, async { core.propose(entry).await }).await?;
        let Response::Auth(AuthAnswer::LoggedIn { user, mut token, .. }) = response else {
            return Err(unknown("internal error: unexpected response to a login"));
        };
        // Like any data, the token leaves only after a check against a state that is at least as
        // new. Unless the password has changed, this check hits the cache.
        let revision = self.check_password(core, &user, password, client).await?;
        // The login is the token's first use. Only this member knows its exact time.
        core.store.tokens().login(TokenDigest::of(&token), core.now());
        if let Tokens::Signed(signed) = &self.tokens {
            let signed = signed.sign(&user, revision, core.clock.unix_ms() / 1_000);
            token = signed.map_err(|error| unknown(error.to_string()))?;
        }
        Ok(AuthenticateResponse { header: None, token })
    }

    /// Checks a password, and returns the auth revision at which the check was made.
    async fn check_password(
        &self,
        core: &Core,
        name: &str,
        clear: String,
        client: RemoteAddress,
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
                let details = |fields: Fields| fields.text("user", name).text("error", error);
                rejections::WRONG_LOGIN.log(client, name, details);
            }
            error.into()
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::tests::{apply, enable_auth, while_roles_change, with_member};

    #[test]
    fn tokens_consist_of_random_letters() {
        let (one, other) = (random_letters(), random_letters());
        assert!(one.len() == TOKEN_LETTERS && one.bytes().all(|byte| byte.is_ascii_alphabetic()));
        assert_ne!(one, other);
    }

    #[tokio::test]
    async fn only_a_new_password_fails_a_running_login() {
        with_member(<_>::default(), async |api| {
            enable_auth(api).await;
            let request = AuthenticateRequest { name: "root".into(), password: "root".into() };
            api.auth.check_login(api, &request, RemoteAddress::Unix).await.unwrap();
            let ended =
                while_roles_change(api, api.auth.log_in(api, request.clone(), RemoteAddress::Unix))
                    .await;
            assert!(matches!(ended, (Ok(_), 1)), "{ended:?}");
            let (name, password) = ("root".into(), "new".into());
            let mut change = AuthUserChangePasswordRequest { name, password, ..<_>::default() };
            api.auth.hash_changed(&mut change).await.unwrap();
            apply(api, change).await;
            assert_eq!(
                api.auth.log_in(api, request, RemoteAddress::Unix).await,
                Err(Rejected::AuthFailed)
            );
        })
        .await;
    }
}
