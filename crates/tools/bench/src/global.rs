//! The global flags, and the endpoints and client counts that they select.
//!
//! *Contract.* `tools/benchmark/cmd/root.go` and `util.go` of etcd v3.7.

use std::time::Duration;

use cli::command::Call;
use cli::failure::{Failure, Outcome, bad_args, fail};
use cli::flag::{Flag, Kind};
use cli::password;
use proto::etcdserverpb as pb;
use rpc::{Credentials, Login, Target, TlsOptions};
use tonic::Status;

use crate::endpoint::{Endpoint, User};

/// The connection timeout that applies if `--dial-timeout` is 0.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The flags that every command accepts.
pub(crate) static FLAGS: [Flag; 16] = [
    Flag::duration(
        "auto-sync-interval",
        "0",
        "If not 0, load all voting members that the first endpoint lists at the start",
    ),
    Flag::text("cacert", "", "PEM file with the CAs to trust for server certificates"),
    Flag::text("cert", "", "PEM file with the client certificate"),
    Flag::new("clients", Kind::Uint, "1", "Concurrent clients, each with one request in flight"),
    Flag::new("conns", Kind::Uint, "1", "Connections to each endpoint, shared by the clients"),
    Flag::duration("dial-timeout", "0", "How long to wait for a connection; 0 is 10s"),
    Flag::new("endpoints", Kind::Words, "127.0.0.1:2379", "Members to load, separated by commas"),
    Flag::bool("insecure-skip-tls-verify", "Accept any server certificate (insecure)"),
    Flag::bool("json", "Print all measurements as one JSON object"),
    Flag::text("key", "", "PEM file with the private key for --cert"),
    Flag::bool("precise", "Print all digits instead of four decimal places"),
    Flag::bool("report-perfdash", "Also write a perfdash file to $ARTIFACTS or ./_artifacts"),
    Flag::bool("sample", "Also print latency and throughput for each second"),
    Flag::bool("target-leader", "Send all requests to the endpoint that is the leader"),
    Flag::new("threads", Kind::Uint, "0", "Threads that send requests; 0 is one for each core"),
    Flag::text("user", "", "Log in as NAME:PASSWORD, or as NAME with a password prompt"),
];

/// The members to load, and the numbers of clients, connections and threads.
pub(crate) struct Settings {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) clients: usize,
    pub(crate) connections: usize,
    pub(crate) threads: usize,
}

/// One connection's share of the load: its endpoint and its clients.
pub(crate) struct Share {
    pub(crate) endpoint: Endpoint,
    /// The indexes of the clients.
    pub(crate) clients: Vec<usize>,
}

impl Settings {
    /// Reads the global flags, and logs in if a user was given.
    pub(crate) async fn of(call: &Call) -> Outcome<Settings> {
        if call.values.bool("json") {
            cli::bar::disable();
        }
        let values = &call.values;
        let count = |name| match usize::try_from(values.uint(name)) {
            Ok(count) if (1..=COUNT_MAX).contains(&count) => Ok(count),
            _ => Err(fail(format!("expected --{name} from 1 to {COUNT_MAX}"))),
        };
        let (endpoints, tls) = endpoints_and_tls(call);
        let dialer = tls.dialer(&endpoints).map_err(bad_args)?;
        let dial_timeout = match values.duration("dial-timeout") {
            Duration::ZERO => DIAL_TIMEOUT,
            given => given,
        };
        let endpoint =
            |text: &String| Endpoint::new(Target::new(text, dialer.clone()), dial_timeout);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = usize::try_from(values.uint("threads")).unwrap_or(usize::MAX);
        let mut settings = Settings {
            endpoints: endpoints.iter().map(endpoint).collect(),
            clients: count("clients")?,
            connections: count("conns")?,
            threads: if threads == 0 { cores } else { threads.min(THREADS_MAX) },
        };
        if settings.endpoints.is_empty() {
            return Err(fail("--endpoints must name at least one member"));
        }
        crate::hint::probe(&endpoints[0], &Target::new(&endpoints[0], dialer.clone())).await;
        let user = settings.log_in(values.text("user")).await?;
        let logged_in = |url: &String| Endpoint { user: user.clone(), ..endpoint(url) };
        settings.endpoints = endpoints.iter().map(logged_in).collect();
        if !values.duration("auto-sync-interval").is_zero() {
            settings.endpoints = settings.client_urls().await?.iter().map(logged_in).collect();
        }
        if values.bool("target-leader") {
            settings.endpoints = vec![settings.leader().await?];
        }
        Ok(settings)
    }

    /// Logs in as `user` (`name[:password]`). Returns `None` if no user is given or authentication
    /// is disabled.
    async fn log_in(&self, user: &str) -> Outcome<Option<User>> {
        if user.is_empty() {
            return Ok(None);
        }
        let (name, (password, literal)) = match user.split_once(':') {
            Some((name, password)) => (name.to_owned(), (password.to_owned(), None)),
            None => (user.to_owned(), password::prompt_for_login("Password: ")?),
        };
        let client = self.endpoints[0].client().map_err(rpc_failure)?;
        let (user, shown) = (name.clone(), password.clone());
        let login =
            Login::new(Credentials::Password { user, password: shown, literal: literal.clone() });
        let is_literal = login.refresh(&client).await.map_err(rpc_failure)?;
        let password = literal.filter(|_| is_literal).unwrap_or(password);
        let token = login.current_token().and_then(|token| Some(token.to_str().ok()?.to_owned()));
        Ok(token.map(|token| User { name, password, token }))
    }

    /// The client URLs of all voting members; never empty.
    async fn client_urls(&self) -> Outcome<Vec<String>> {
        let client = self.endpoints[0].client().map_err(rpc_failure)?;
        let request = pb::MemberListRequest { linearizable: true };
        let response =
            client.unary(&rpc::cluster::MEMBER_LIST, &request).await.map_err(rpc_failure)?;
        let voters = response.members.into_iter().filter(|member| !member.is_learner);
        let urls: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
        if urls.is_empty() {
            return Err(fail("no member advertises a client URL"));
        }
        Ok(urls)
    }

    /// Finds the leader among the endpoints.
    async fn leader(&self) -> Outcome<Endpoint> {
        for endpoint in &self.endpoints {
            let client = endpoint.client().map_err(rpc_failure)?;
            let response = client.unary(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await;
            let status = response.map_err(rpc_failure)?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(endpoint.clone());
            }
        }
        Err(fail("--target-leader: the leader is not among --endpoints"))
    }

    /// Distributes the clients over connections, and the connections over endpoints.
    pub(crate) fn shares(&self) -> Vec<Share> {
        // In the Go client, each of `--conns` opens one connection to every endpoint.
        let count = (self.connections * self.endpoints.len()).min(self.clients);
        let share = |connection: usize| Share {
            endpoint: self.endpoints[connection % self.endpoints.len()].clone(),
            clients: (connection..self.clients).step_by(count).collect(),
        };
        (0..count).map(share).collect()
    }
}

/// Reads `--endpoints` and the TLS flags.
fn endpoints_and_tls(call: &Call) -> (Vec<String>, TlsOptions) {
    let values = &call.values;
    let tls = TlsOptions {
        cert: values.text("cert").to_owned(),
        key: values.text("key").to_owned(),
        cacert: values.text("cacert").to_owned(),
        server_name: String::new(),
        insecure_transport: true,
        insecure_skip_tls_verify: values.bool("insecure-skip-tls-verify"),
    };
    (values.words("endpoints").iter().map(|text| text.trim().to_owned()).collect(), tls)
}

/// The upper limit for `--clients` and `--conns`.
const COUNT_MAX: usize = 1_000_000;
const THREADS_MAX: usize = 1024;

/// The failure for an error that a member returned.
pub(crate) fn rpc_failure(status: Status) -> Failure {
    fail(text_of(&status))
}

/// Words a gRPC error as the Go client does.
pub(crate) fn text_of(status: &Status) -> String {
    rpc::status::client_text(status.code().into(), status.message())
}
