//! Logs in to a cluster, and attaches the resulting auth token to requests.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard, PoisonError};

use proto::Rejected;
use proto::etcdserverpb::AuthenticateRequest;
use tonic::Status;
use tonic::metadata::{Ascii, MetadataValue};

use crate::Client;

/// The proof of a client's identity.
#[derive(Clone)]
pub enum Credentials {
    /// An auth token that was issued elsewhere, and that this client cannot renew.
    Token(String),
    /// A user name and password, which the client exchanges for auth tokens.
    Password {
        /// The name of the user.
        user: String,
        /// The user's password in plain text.
        password: String,
        /// The password to try if `password` is wrong: the same input with its invisible
        /// characters, which earlier releases kept when they set a password.
        literal: Option<String>,
    },
}

impl Credentials {
    /// A user name with one password.
    pub fn password(user: String, password: String) -> Self {
        Self::Password { user, password, literal: None }
    }

    /// False if the user name or the password is empty. etcd's client then does not log in.
    pub fn is_complete(&self) -> bool {
        let Self::Password { user, password, .. } = self else { return true };
        !user.is_empty() && !password.is_empty()
    }
}

/// A user's credentials and current auth token.
pub struct Login {
    credentials: Credentials,
    token: Mutex<Option<MetadataValue<Ascii>>>,
    /// Whether a request must log in before it is sent.
    is_due: AtomicBool,
    /// Whether a stream has broken, and none has logged in for that reason yet.
    is_doubted: AtomicBool,
}

impl Login {
    /// Creates a login without a token. A [`Cluster`](crate::Cluster) logs in before it sends.
    pub fn new(credentials: Credentials) -> Login {
        Login { is_due: true.into(), ..Login::on_demand(credentials) }
    }

    /// Like [`Login::new`], but a cluster logs in only when its caller or a member demands that.
    /// A login needs a quorum, and some calls need neither.
    pub fn on_demand(credentials: Credentials) -> Login {
        let (token, is_due, is_doubted) = Default::default();
        Login { credentials, token, is_due, is_doubted }
    }

    /// Obtains a new token, with a single attempt and no timeout. If the cluster has
    /// authentication disabled, this succeeds and leaves the login without a token. Returns
    /// whether it took the literal password.
    pub async fn refresh(&self, client: &Client) -> Result<bool, Status> {
        let mut is_literal = false;
        let token = match self.credentials.clone() {
            Credentials::Token(token) => token,
            Credentials::Password { user: name, password, literal } => {
                let mut request = AuthenticateRequest { name, password };
                let mut response = client.unary(&crate::auth::AUTHENTICATE, &request).await;
                if let Some(literal) = literal
                    && response.as_ref().is_err_and(|it| Rejected::AuthFailed.is(it.message()))
                {
                    (request.password, is_literal) = (literal, true);
                    response = client.unary(&crate::auth::AUTHENTICATE, &request).await;
                }
                match response {
                    Ok(response) => response.token,
                    Err(status) if Rejected::AuthNotEnabled.is(status.message()) => String::new(),
                    Err(status) => return Err(status),
                }
            }
        };
        let invalid = |_| Status::invalid_argument("the auth token is not a valid header value");
        *self.token() = (!token.is_empty()).then(|| token.parse()).transpose().map_err(invalid)?;
        self.is_due.store(false, SeqCst);
        Ok(is_literal)
    }

    /// Makes `client` send the current token, if there is one, with every request.
    pub fn authorize(&self, client: Client) -> Client {
        match self.token().clone() {
            Some(token) => client.with_metadata("token", token),
            None => client,
        }
    }

    /// Whether [`Login::refresh`] can replace a token that a member has rejected.
    pub(crate) fn is_renewable(&self) -> bool {
        matches!(self.credentials, Credentials::Password { .. })
    }

    /// The token that [`Login::authorize`] would send now.
    pub fn current_token(&self) -> Option<MetadataValue<Ascii>> {
        self.token().clone()
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_due.load(SeqCst)
    }

    pub(crate) fn doubt(&self) {
        self.is_doubted.store(true, SeqCst);
    }

    pub(crate) fn take_doubt(&self) -> bool {
        self.is_doubted.swap(false, SeqCst)
    }

    fn token(&self) -> MutexGuard<'_, Option<MetadataValue<Ascii>>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
