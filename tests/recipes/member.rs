//! A test member that can be killed and restarted.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_recipes::{Client, Session};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::Server;

/// The session TTL, which is longer than any restart of the member in these tests.
const TTL: Duration = Duration::from_secs(30);
/// How many times the member is killed during a test, and the pause before each kill.
const KILLS: usize = 3;
const BETWEEN_KILLS: Duration = Duration::from_millis(300);
/// The test timeout. It is long enough that only a hang exceeds it, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Runs a test, and panics if it exceeds the test timeout.
pub(crate) async fn within(test: impl Future<Output = ()>) {
    tokio::time::timeout(TIMEOUT, test).await.expect("the test hangs");
}

pub(crate) struct Member {
    directory: TempDir,
    server: Arc<Mutex<Option<Server>>>,
    pub(crate) address: String,
    /// The user name and password of the test's clients.
    user: Option<(&'static str, &'static str)>,
}

impl Member {
    pub(crate) fn start() -> Member {
        let directory = tempfile::tempdir().unwrap();
        let server = Server::start(directory.path(), &[]);
        let address = server.client.clone();
        Member { directory, server: Arc::new(Mutex::new(Some(server))), address, user: None }
    }

    pub(crate) fn client(&self) -> Client {
        let client = Client::new([&self.address]).unwrap();
        match self.user {
            Some((name, password)) => client.with_user(name, password),
            None => client,
        }
    }

    /// Enables authentication, with a user who may access only these prefixes.
    pub(crate) fn restrict_to(&mut self, name: &'static str, prefixes: &[&str]) {
        let password = "Correct-Horse-7";
        for (user, role) in [("root", "root"), (name, name)] {
            self.ctl(&["user", "add", &format!("{user}:{password}")]);
            if role != "root" {
                self.ctl(&["role", "add", role]);
            }
            self.ctl(&["user", "grant-role", user, role]);
        }
        for prefix in prefixes {
            let grant = ["role", "grant-permission", "--prefix", name, "readwrite", prefix];
            self.ctl(&grant);
        }
        self.ctl(&["auth", "enable"]);
        self.user = Some((name, password));
    }

    /// Opens a session with its own connection, as a separate process would.
    pub(crate) async fn session(&self) -> Session {
        Session::open(&self.client(), TTL).await.unwrap()
    }

    pub(crate) fn ctl(&self, words: &[&str]) -> String {
        self.server.lock().unwrap().as_ref().unwrap().ctl(words)
    }

    /// Runs `work` while the member is killed and restarted up to [`KILLS`] times.
    pub(crate) async fn killed_during<T>(&self, work: impl Future<Output = T>) -> T {
        let kills = async {
            for _ in 0..KILLS {
                tokio::time::sleep(BETWEEN_KILLS).await;
                self.restart().await;
            }
            std::future::pending().await
        };
        tokio::select! {
            done = work => done,
            () = kills => unreachable!("the kill loop never returns"),
        }
    }

    /// Kills the member, and waits until it serves again.
    pub(crate) async fn restart(&self) {
        let (server, directory) = (Arc::clone(&self.server), self.directory.path().to_owned());
        let url = format!("--listen-client-urls=http://{}", self.address);
        let restarted = tokio::task::spawn_blocking(move || {
            let mut server = server.lock().unwrap();
            server.take().unwrap().end(Signal::KILL);
            *server = Some(Server::start(&directory, &[&url]));
        });
        restarted.await.unwrap();
    }
}
