//! Forms a cluster through a discovery service, which stores the expected cluster size, and at
//! which each member registers itself. `url` reaches it by the v2 API, and `token` by the v3 API.
//!
//! ```text
//!  size ─► members: is it full? ─► register ─► check again ─► watch until there are N
//! ```
//!
//! *Invariants.* 1. Every member, Quorate or etcd, takes the first N registrations as the cluster.
//! 2. An interrupted start can be repeated: a member recognizes its own registration.

use std::time::Duration;

use config::InitialCluster;

use super::Joined;

/// The largest cluster size that discovery accepts. Real clusters are far smaller.
pub(crate) const MEMBERS_MAX: usize = 1_000;

/// The backoff doubles up to 2 to the power of this value, in seconds.
const DOUBLINGS_MAX: u32 = 8;

/// The requests to a discovery service, and the log lines that etcd writes about them.
pub(crate) trait Registry {
    /// Reads the expected cluster size, as it is stored.
    async fn size(&mut self) -> Result<String, Failure>;
    /// Reads the registrations, and the index or revision of the service.
    async fn members(&mut self) -> Result<(Vec<Registered>, u64), Failure>;
    /// Registers a member.
    async fn register(&mut self, key: &str, urls: &str) -> Result<(), Failure>;
    /// Waits for registrations after the index or revision `after`.
    async fn watch(&mut self, after: u64) -> Result<Vec<Registered>, Failure>;
    /// Writes the log line of an event.
    fn log(&self, event: Event<'_>);
}

/// A member that has registered.
#[derive(Debug, Clone)]
pub(crate) struct Registered {
    pub key: String,
    /// The member's name and peer URLs, in the syntax of `--initial-cluster`.
    pub urls: String,
    pub created: u64,
    pub modified: u64,
}

/// The progress of discovery.
#[derive(Clone, Copy)]
pub(crate) enum Event<'a> {
    Found { member: &'a Registered, is_own: bool },
    Waiting { found: usize, size: usize },
    Complete { size: usize },
    Retry { step: &'static str, error: &'a str, pause: Duration },
}

/// The step that reads the size and the members.
pub(crate) const READING: &str = "cluster status check";

/// The reason why a request failed.
pub(crate) enum Failure {
    /// The request may succeed later.
    Unavailable(String),
    Final(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Final(error)
    }
}

/// The reason why discovery failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    NoSize(String),
    #[error("discovery: size key is bad")]
    BadSize(String),
    #[error("discovery: cluster is full")]
    Full,
    #[error("discovery: found duplicate id")]
    DuplicateId,
    #[error("discovery: found duplicate name")]
    DuplicateName,
    #[error("discovery: invalid URL")]
    InvalidUrl,
    #[error("discovery: bad discovery endpoint")]
    NotTheApi,
    /// The discovery URL is invalid.
    #[error("{0}")]
    Address(String),
    /// Any other error, such as a rejection by the service or invalid connection settings.
    #[error("{0}")]
    Refused(String),
}

/// The expected cluster size and the first members up to that size, as of `index`.
struct State {
    size: usize,
    members: Vec<Registered>,
    index: u64,
}

impl State {
    fn is_full(&self) -> bool {
        self.members.len() == self.size
    }

    fn find(&self, key: &str) -> Option<&Registered> {
        self.members.iter().find(|member| member.key == key)
    }

    fn cluster(&self) -> Result<InitialCluster, Error> {
        let urls: Vec<&str> = self.members.iter().map(|member| member.urls.as_str()).collect();
        let cluster = InitialCluster::parse(&urls.join(",")).map_err(|_| Error::InvalidUrl)?;
        // The parser merges two members with the same name, so detect that by counting.
        if cluster.count() < self.size { Err(Error::DuplicateName) } else { Ok(cluster) }
    }
}

/// Registers a member under `key`, and waits for the full cluster.
pub(crate) async fn join(registry: impl Registry, key: &str, urls: &str) -> Result<Joined, Error> {
    let mut search = Search { registry, own: Some(key), retries: 0 };
    // Whether an unanswered request of this process may have registered the member.
    let mut has_tried = false;
    let is_late = loop {
        let state = search.read().await?;
        if state.find(key).is_some_and(|member| member.urls == urls) {
            break state.is_full() && !has_tried;
        }
        let Err(failure) = search.registry.register(key, urls).await else { break false };
        search.pause("register member itself", failure).await?;
        has_tried = true;
    };
    Ok(Joined { cluster: search.complete().await?, is_late })
}

/// Waits for the full cluster without registering, as a proxy does.
pub(crate) async fn members(registry: impl Registry) -> Result<InitialCluster, Error> {
    Search { registry, own: None, retries: 0 }.complete().await
}

struct Search<'a, R> {
    registry: R,
    /// The key of this member; `None` for a proxy.
    own: Option<&'a str>,
    /// The failures since the last successful read.
    retries: u32,
}

impl<R: Registry> Search<'_, R> {
    /// Reads the registrations, with retries. Fails if the cluster is full without this member.
    async fn read(&mut self) -> Result<State, Error> {
        let state = loop {
            match self.try_read().await {
                Ok(state) => break state,
                Err(failure) => self.pause(READING, failure).await?,
            }
        };
        self.retries = 0;
        let is_left_out = self.own.is_some_and(|key| state.find(key).is_none());
        if state.is_full() && is_left_out { Err(Error::Full) } else { Ok(state) }
    }

    async fn try_read(&mut self) -> Result<State, Failure> {
        let text = self.registry.size().await?;
        let size = text.parse().ok().filter(|size| (1..=MEMBERS_MAX).contains(size));
        let size = size.ok_or(Error::BadSize(text))?;
        let (mut members, index) = self.registry.members().await?;
        members.sort_by_key(|member| member.created);
        members.truncate(size);
        Ok(State { size, members, index })
    }

    /// Waits until all members have registered.
    async fn complete(&mut self) -> Result<InitialCluster, Error> {
        loop {
            // After a broken watch, this picks up the registrations that the watch has missed.
            let mut state = self.read().await?;
            let Err(failure) = self.fill(&mut state).await else {
                self.registry.log(Event::Complete { size: state.size });
                return state.cluster();
            };
            self.pause("waiting for other nodes", failure).await?;
        }
    }

    async fn fill(&mut self, state: &mut State) -> Result<(), Failure> {
        state.members.iter().for_each(|member| self.log_found(member));
        while !state.is_full() {
            self.registry.log(Event::Waiting { found: state.members.len(), size: state.size });
            for member in self.registry.watch(state.index).await? {
                state.index = member.modified;
                if !state.is_full() && state.find(&member.key).is_none() {
                    self.log_found(&member);
                    state.members.push(member);
                }
            }
        }
        Ok(())
    }

    fn log_found(&self, member: &Registered) {
        self.registry.log(Event::Found { member, is_own: self.own == Some(member.key.as_str()) });
    }

    /// Fails if `failure` is final, and otherwise sleeps. The operator decides when to give up.
    async fn pause(&mut self, step: &'static str, failure: Failure) -> Result<(), Error> {
        let error = match failure {
            Failure::Unavailable(error) => error,
            Failure::Final(error) => return Err(error),
        };
        self.retries = DOUBLINGS_MAX.min(self.retries + 1);
        let pause = Duration::from_secs(1 << self.retries);
        self.registry.log(Event::Retry { step, error: &error, pause });
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A service with a size, the registrations that it lists, and those that a watch delivers.
    struct Scripted(&'static str, Vec<Registered>, Vec<Registered>);

    impl Registry for Scripted {
        async fn size(&mut self) -> Result<String, Failure> {
            Ok(self.0.to_owned())
        }

        async fn members(&mut self) -> Result<(Vec<Registered>, u64), Failure> {
            Ok((self.1.clone(), 50))
        }

        async fn register(&mut self, name: &str, _: &str) -> Result<(), Failure> {
            self.1.push(member(name, 50));
            Ok(())
        }

        async fn watch(&mut self, after: u64) -> Result<Vec<Registered>, Failure> {
            assert_eq!(after, 50);
            Ok(self.2.clone())
        }

        fn log(&self, _: Event<'_>) {}
    }

    fn member(name: &str, created: u64) -> Registered {
        let urls = format!("{name}=http://{name}:1");
        Registered { key: name.to_owned(), urls, created, modified: created }
    }

    /// The cluster that member `a` finds, and whether it is late.
    async fn join_as_a(service: Scripted) -> Result<(String, bool), Error> {
        let Joined { cluster, is_late } = join(service, "a", "a=http://a:1").await?;
        Ok((cluster.to_string(), is_late))
    }

    #[tokio::test]
    async fn the_first_registered_members_form_the_cluster() {
        let both = |is_late| Ok(("a=http://a:1,b=http://b:1".to_owned(), is_late));
        let watched = vec![member("a", 51), member("b", 52), member("c", 53)];
        assert_eq!(join_as_a(Scripted("2", Vec::new(), watched)).await, both(false));
        let listed = vec![member("c", 9), member("b", 5), member("a", 3)];
        assert_eq!(join_as_a(Scripted("2", listed, Vec::new())).await, both(true));
        let listed = vec![member("a", 9), member("b", 5), member("c", 3)];
        assert_eq!(join_as_a(Scripted("2", listed, Vec::new())).await, Err(Error::Full));
    }

    #[tokio::test]
    async fn an_invalid_cluster_is_rejected() {
        for (urls, error) in [("a=http://b:1", Error::DuplicateName), ("b=x", Error::InvalidUrl)] {
            let listed = vec![Registered { urls: urls.to_owned(), ..member("b", 1) }];
            assert_eq!(join_as_a(Scripted("2", listed, Vec::new())).await, Err(error));
        }
    }

    #[tokio::test]
    async fn a_size_is_a_positive_number() {
        for bad in ["0", "-1", "", " 3", "3\n", "x", "1001", "99999999999999999999"] {
            let joined = join_as_a(Scripted(bad, Vec::new(), Vec::new())).await;
            assert_eq!(joined, Err(Error::BadSize(bad.to_owned())));
        }
    }
}
