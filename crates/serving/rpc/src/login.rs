//! Logs in to a cluster, and attaches the resulting auth token to requests.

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
}

impl Login {
    /// Creates a login that has no token until [`Login::refresh`] is called.
    pub fn new(credentials: Credentials) -> Login {
        Login { credentials, token: Mutex::default() }
    }

    /// Obtains a new token, with a single attempt and no timeout. If the cluster has
    /// authentication disabled, this succeeds and leaves the login without a token.
    pub async fn refresh(&self, client: &Client) -> Result<(), Status> {
        let token = match self.credentials.clone() {
            Credentials::Token(token) => token,
            Credentials::Password { user: name, password, literal } => {
                let mut request = AuthenticateRequest { name, password };
                let mut response = client.unary(&crate::auth::AUTHENTICATE, &request).await;
                if let Some(literal) = literal
                    && response.as_ref().is_err_and(|it| Rejected::AuthFailed.is(it.message()))
                {
                    request.password = literal;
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
        Ok(())
    }

    /// Makes `client` send the current token, if there is one, with every request.
    pub fn authorize(&self, client: Client) -> Client {
        match self.token().clone() {
            Some(token) => client.with_metadata("token", token),
            None => client,
        }
    }

    /// Whether [`Login::refresh`] can replace a token that a member has rejected.
    pub fn is_renewable(&self) -> bool {
        matches!(self.credentials, Credentials::Password { .. })
    }

    /// Whether the login currently holds a token.
    pub fn has_token(&self) -> bool {
        self.token().is_some()
    }

    /// The token that [`Login::authorize`] would send now.
    pub fn current_token(&self) -> Option<MetadataValue<Ascii>> {
        self.token().clone()
    }

    /// Discards the current token.
    pub fn forget_token(&self) {
        *self.token() = None;
    }

    fn token(&self) -> MutexGuard<'_, Option<MetadataValue<Ascii>>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
