//! Tries the connection and the login of `--auto-join` for a member that is still in its cluster.
//!
//! *Invariants.* Nothing is changed, and no login is sent, because each login is an entry in the
//! raft log. A request is sent only if the member's certificate is its last means to act as root.

use config::Config;
use net::{Dialer, Url};
use node::requests::Rejected;
use node::start::Failure;
use proto::etcdserverpb::AuthUserListRequest;
use rpc::Credentials;
use tonic::Status;

use super::{Admin, Password, lacks_credentials};

impl Admin {
    /// Fails if a join could not send its requests to `endpoint`. `check_root` is given while
    /// authentication is on, and checks a user's password and role against this member's data.
    pub async fn rehearse<F: Future<Output = Result<(), Rejected>>>(
        config: &Config,
        dialer: Dialer,
        endpoint: &str,
        check_root: Option<impl Fn(String, String) -> F>,
    ) -> Result<(), Failure> {
        let admin = Self::with_password(config, dialer, Password::of(config));
        let url = Url::parse(endpoint).map_err(|error| Failure::Other(error.to_string()))?;
        let client = admin.connect(endpoint, &url).await?;
        let Some(check_root) = check_root else { return Ok(()) };
        let (password, is_tls) = (Password::of(config), url.scheme().is_tls());
        // The password file may be on a stalled disk.
        let credentials = tokio::task::spawn_blocking(move || password.credentials(&url)).await;
        let by_password = match credentials.map_err(|it| Failure::Unavailable(it.to_string()))? {
            Ok(Credentials::Password { user, password, literal }) => {
                let mut checked = check_root(user.clone(), password).await;
                if let (Err(Rejected::AuthFailed), Some(literal)) = (&checked, literal) {
                    checked = check_root(user, literal).await;
                }
                checked.map_err(|rejected| admin.failure(&Status::unknown(rejected.status().1)))
            }
            Ok(Credentials::Token(_)) => Ok(()),
            Err(reason) => Err(Failure::Other(reason)),
        };
        if by_password.is_ok() || !is_tls {
            return by_password;
        }
        // Like a membership change, this request needs the role root.
        match admin.timed(client.unary(&rpc::auth::USER_LIST, &AuthUserListRequest {})).await {
            Ok(_) => Ok(()),
            Err(status) if lacks_credentials(&status) => by_password,
            Err(status) => Err(Failure::Unavailable(status.message().to_owned())),
        }
    }
}
