//! Sends etcd's membership requests to the client port of another member.
//!
//! *Invariants.*
//! 1. Every request has a timeout. It is repeated only if the member has refused it for a lack of
//!    credentials, so it takes effect at most once.
//! 2. The password is sent only after such a refusal.
//! 3. Requests to one client URL share a connection until a request fails. A change therefore
//!    reaches the same process, and the same cluster, as the list that it is based on.

mod rehearsal;

use std::time::Duration;

use base::{ClusterId, MemberId};
use config::Config;
use net::{Dialer, Url};
use node::join::{Failure, Membership, Outcome, Request};
use node::requests::Rejected;
use node::start::Testimony;
use proto::etcdserverpb as pb;
use rpc::{Client, Connection, Login, Method, Target, Unary, cluster};
use store::Member;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::password::Password;

/// A client for membership requests.
pub struct Admin {
    dialer: Dialer,
    password: Password,
    dial_timeout: Duration,
    request_timeout: Duration,
    /// The client URL of the last successful request, and its connection.
    connected: Option<(String, Client)>,
}

impl Admin {
    /// Creates a client that uses `dialer` for client URLs with TLS.
    pub fn new(config: &Config, dialer: Dialer) -> Self {
        Self::with_password(config, dialer, Password::new(config))
    }

    fn with_password(config: &Config, dialer: Dialer, password: Password) -> Self {
        Self {
            dialer,
            password,
            dial_timeout: config.peer_dial_timeout(),
            request_timeout: config.request_timeout(),
            connected: None,
        }
    }

    /// Sends a request for the member with the peer URLs `own`.
    pub async fn send(&mut self, endpoint: &str, request: Request, own: &[String]) -> Outcome {
        let outcome = match request {
            Request::List => {
                let request = pb::MemberListRequest { linearizable: true };
                let response = self.call(endpoint, &cluster::MEMBER_LIST, &request).await;
                response.map(|it| Outcome::Listed(membership(it.header, it.members)))
            }
            Request::Remove(id) => {
                let request = pb::MemberRemoveRequest { id: id.get() };
                self.call(endpoint, &cluster::MEMBER_REMOVE, &request).await.map(|_| Outcome::Done)
            }
            Request::AddLearner => {
                let request = pb::MemberAddRequest { peer_ur_ls: own.to_vec(), is_learner: true };
                self.call(endpoint, &cluster::MEMBER_ADD, &request).await.and_then(|it| {
                    let missing = || Failure::Other("the response has no member".to_owned());
                    let id = MemberId(it.member.ok_or_else(missing)?.id);
                    Ok(Outcome::Added(id, membership(it.header, it.members)))
                })
            }
        };
        outcome.unwrap_or_else(Outcome::Failed)
    }

    /// Asks for the promotion of a learner.
    pub async fn promote(&mut self, endpoint: &str, id: MemberId) -> Result<(), Failure> {
        let request = pb::MemberPromoteRequest { id: id.get() };
        self.call(endpoint, &cluster::MEMBER_PROMOTE, &request).await.map(drop)
    }

    /// Closes the connection.
    pub fn disconnect(&mut self) {
        self.connected = None;
    }

    async fn call<Q, A>(
        &mut self,
        endpoint: &str,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, Failure> {
        let url = Url::parse(endpoint).map_err(|error| Failure::Other(error.to_string()))?;
        let mut client = match self.connected.take() {
            Some((connected, client)) if connected == endpoint => client,
            _ => self.connect(endpoint, &url).await?,
        };
        let mut response = self.timed(client.unary(method, request)).await;
        if response.as_ref().is_err_and(lacks_credentials) {
            let login = Login::new(self.password.credentials(&url).map_err(Failure::Other)?);
            self.timed(login.refresh(&client)).await.map_err(|status| self.failure(&status))?;
            client = login.authorize(client);
            response = self.timed(client.unary(method, request)).await;
        }
        let response = response.map_err(|status| self.failure(&status))?;
        self.connected = Some((endpoint.to_owned(), client));
        Ok(response)
    }

    async fn connect(&self, endpoint: &str, url: &Url) -> Result<Client, Failure> {
        let target = Target::new(endpoint, url.scheme().is_tls().then(|| self.dialer.clone()));
        let options = rpc::http2(None, self.request_timeout);
        match Connection::open(&target, &options, self.dial_timeout).await {
            Ok((connection, _)) => Ok(connection.into_client()),
            Err(error) if target.is_secure() => Err(Failure::Unavailable(format!(
                "{error} (this connection uses --trusted-ca-file, and --client-cert-file or \
                 --cert-file)"
            ))),
            Err(error) => Err(Failure::Unavailable(error.to_string())),
        }
    }

    async fn timed<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let expired = |_| Err(Status::deadline_exceeded("context deadline exceeded"));
        timeout(self.request_timeout, call).await.unwrap_or_else(expired)
    }

    /// Explains an error of the cluster.
    fn failure(&self, status: &Status) -> Failure {
        let (text, user) = (status.message(), self.password.user());
        // Compare by message, because the status codes differ between versions of etcd.
        if Rejected::TooManyLearners.is(text) {
            Failure::TooManyLearners
        } else if Rejected::AuthFailed.is(text) {
            Failure::Other(format!(
                "the password of user {user} is wrong; correct --auto-join-password-file or \
                 --auto-join-user"
            ))
        } else if Rejected::PermissionDenied.is(text) {
            Failure::Other(format!("{text}; grant the role root to user {user}"))
        } else if Rejected::Unhealthy.is(text) {
            Failure::Other(format!(
                "{text}; the cluster accepts the change once its other voters have been connected \
                 for 5 s, so start or remove those that are down"
            ))
        } else if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) {
            Failure::Unavailable(text.to_owned())
        } else {
            Failure::Other(rpc::status::client_text(status.code().into(), text))
        }
    }
}

/// Whether a login could help. A client certificate may name no user, or a user without the role.
fn lacks_credentials(status: &Status) -> bool {
    let refusals = [Rejected::UserEmpty, Rejected::UserNotFound, Rejected::PermissionDenied];
    refusals.iter().any(|rejected| rejected.is(status.message()))
        || rpc::status::OUTDATED_TOKEN.contains(&status.message())
}

fn membership(header: Option<pb::ResponseHeader>, members: Vec<pb::Member>) -> Membership {
    let convert = |member: pb::Member| Member {
        id: MemberId(member.id),
        peer_urls: member.peer_ur_ls,
        is_learner: member.is_learner,
        name: member.name,
        client_urls: member.client_ur_ls,
    };
    let cluster = ClusterId(header.unwrap_or_default().cluster_id);
    Membership {
        cluster,
        members: members.into_iter().map(convert).collect(),
        testimony: Testimony::default(),
    }
}
