//! The flags that all commands take, and the members that they mean.
//!
//! *Contract.* `tools/benchmark/cmd/root.go` and `util.go` of etcd v3.7.

use std::time::Duration;

use base::grpc::Code;
use cli::command::Call;
use cli::failure::{self, Failure, Outcome};
use cli::flag::{Flag, Kind};
use cli::password;
use cli::target::Target;
use cli::tls::TlsOptions;
use proto::etcdserverpb as pb;
use tonic::Status;

use crate::client::worded;
use crate::endpoint::{Endpoint, User};

/// How long it may take to reach a member where `--dial-timeout` is 0.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// A member's error when nobody needs to log in.
const AUTH_NOT_ENABLED: &str = "etcdserver: authentication is not enabled";

/// The flags of the root.
pub(crate) static FLAGS: [Flag; 16] = [
    Flag::new(
        "auto-sync-interval",
        Kind::Duration,
        "0",
        "unless 0, the load goes to all members that the first endpoint knows when it begins",
    ),
    Flag::text("cacert", "", "verify certificates of HTTPS-enabled servers using this CA bundle"),
    Flag::text("cert", "", "identify HTTPS client using this SSL certificate file"),
    Flag::new("clients", Kind::Uint, "1", "Total number of gRPC clients"),
    Flag::new("conns", Kind::Uint, "1", "Total number of gRPC connections"),
    Flag::new("dial-timeout", Kind::Duration, "0", "dial timeout for client connections"),
    Flag::new("endpoints", Kind::Words, "127.0.0.1:2379", "gRPC endpoints"),
    Flag::bool("insecure-skip-tls-verify", "skip server certificate verification"),
    Flag::bool("json", "print one JSON object with all measurements"),
    Flag::text("key", "", "identify HTTPS client using this SSL key file"),
    Flag::bool("precise", "use full floating point precision"),
    Flag::bool("report-perfdash", "Generate benchmark report in perfdash format"),
    Flag::bool("sample", "'true' to sample requests for every second"),
    Flag::bool("target-leader", "connect only to the leader"),
    Flag::new("threads", Kind::Uint, "0", "threads that send requests (0 for one a core)"),
    Flag::text("user", "", "provide username[:password] and prompt if password is not supplied."),
];

/// The members, and with how many clients they are asked.
pub(crate) struct Settings {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) clients: usize,
    pub(crate) connections: usize,
    pub(crate) threads: usize,
}

/// The connections that some clients share.
pub(crate) struct Share {
    pub(crate) endpoint: Endpoint,
    /// The numbers of the clients.
    pub(crate) clients: Vec<usize>,
}

impl Settings {
    /// Reads the global flags, and logs in if a user was given.
    pub(crate) async fn of(call: &Call) -> Outcome<Settings> {
        let values = &call.values;
        let count = |name| match usize::try_from(values.uint(name)) {
            Ok(count) if (1..=COUNT_MAX).contains(&count) => Ok(count),
            _ => Err(refused(&format!("expected --{name} from 1 to {COUNT_MAX}"))),
        };
        let endpoints: Vec<String> =
            values.words("endpoints").iter().map(|text| text.trim().to_owned()).collect();
        let tls = TlsOptions {
            cert: values.text("cert").to_owned(),
            key: values.text("key").to_owned(),
            cacert: values.text("cacert").to_owned(),
            server_name: String::new(),
            insecure_transport: true,
            insecure_skip_tls_verify: values.bool("insecure-skip-tls-verify"),
        };
        let dialer = tls.dialer(&endpoints)?;
        let dial_timeout = match values.duration("dial-timeout") {
            Duration::ZERO => DIAL_TIMEOUT,
            given => given,
        };
        let is_secure = dialer.is_some();
        let endpoint = |text: &String| {
            Endpoint::new(Target::of(text, is_secure), dialer.clone(), dial_timeout)
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = usize::try_from(values.uint("threads")).unwrap_or(usize::MAX);
        let mut settings = Settings {
            endpoints: endpoints.iter().map(endpoint).collect(),
            clients: count("clients")?,
            connections: count("conns")?,
            threads: if threads == 0 { cores } else { threads.min(THREADS_MAX) },
        };
        if settings.endpoints.is_empty() {
            return Err(refused("no endpoint is given"));
        }
        let user = settings.log_in(values.text("user")).await?;
        let logged_in = |url: &String| match &user {
            Some(user) => endpoint(url).with_user(user.clone()),
            None => endpoint(url),
        };
        settings.endpoints = endpoints.iter().map(logged_in).collect();
        if !values.duration("auto-sync-interval").is_zero() {
            settings.endpoints = settings.client_urls().await?.iter().map(logged_in).collect();
        }
        if values.bool("target-leader") {
            settings.endpoints = vec![settings.leader().await?];
        }
        Ok(settings)
    }

    /// Gets the token that all requests carry, if there is a user.
    async fn log_in(&self, user: &str) -> Outcome<Option<User>> {
        if user.is_empty() {
            return Ok(None);
        }
        let (name, password) = match user.split_once(':') {
            Some((name, password)) => (name.to_owned(), password.to_owned()),
            None => (user.to_owned(), password::prompt("Password: ")?),
        };
        let client = self.endpoints[0].client().map_err(fail)?;
        let request = pb::AuthenticateRequest { name: name.clone(), password: password.clone() };
        let token = match client.unary(&rpc::auth::AUTHENTICATE, &request).await {
            Ok(response) => response.token,
            Err(status) if status.message() == AUTH_NOT_ENABLED => return Ok(None),
            Err(status) => return Err(fail(status)),
        };
        Ok(Some(User { name, password, token }))
    }

    /// The client URLs of the members that vote; one at least.
    async fn client_urls(&self) -> Outcome<Vec<String>> {
        let client = self.endpoints[0].client().map_err(fail)?;
        let request = pb::MemberListRequest { linearizable: true };
        let response = client.unary(&rpc::cluster::MEMBER_LIST, &request).await.map_err(fail)?;
        let voters = response.members.into_iter().filter(|member| !member.is_learner);
        let urls: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
        if urls.is_empty() {
            return Err(refused("no member advertises a client URL"));
        }
        Ok(urls)
    }

    /// The endpoint whose member leads.
    async fn leader(&self) -> Outcome<Endpoint> {
        for endpoint in &self.endpoints {
            let client = endpoint.client().map_err(fail)?;
            let response = client.unary(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await;
            let status = response.map_err(fail)?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(endpoint.clone());
            }
        }
        Err(refused("none of the endpoints is the leader's"))
    }

    /// Distributes the clients over connections, and those over the endpoints.
    pub(crate) fn shares(&self) -> Vec<Share> {
        // Each connection of the Go client is one to every endpoint.
        let count = (self.connections * self.endpoints.len()).min(self.clients);
        let mut shares: Vec<Share> = Vec::new();
        for connection in 0..count {
            let clients: Vec<usize> = (connection..self.clients).step_by(count).collect();
            let endpoint = self.endpoints[connection % self.endpoints.len()].clone();
            shares.push(Share { endpoint, clients });
        }
        shares
    }
}

/// More clients or connections are a mistake.
const COUNT_MAX: usize = 1_000_000;
const THREADS_MAX: usize = 1024;

/// A command that cannot begin as it was given.
pub(crate) fn refused(reason: &str) -> Failure {
    Failure::new(failure::ERROR, reason)
}

/// The end of a command by an error of a member.
pub(crate) fn fail(status: Status) -> Failure {
    refused(&text_of(&status))
}

/// The text of a member's error.
pub(crate) fn text_of(status: &Status) -> String {
    let code = Code::from_number(status.code().into()).unwrap_or(Code::Unknown);
    worded(code, status.message())
}
