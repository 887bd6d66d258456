//! The discovery service of `--discovery-token`: an etcd cluster, reached by the v3 API.
//!
//! ```text
//!  /_etcd/registry/TOKEN/_config/size       N
//!  /_etcd/registry/TOKEN/members/ID         NAME=URL[,NAME=URL]
//! ```
//!
//! *Contract.* `server/etcdserver/api/v3discovery/discovery.go` of etcd v3.7.

use config::{Config, Discovery};
use proto::mvccpb::KeyValue;

use super::registry::{self, Error, Event, Failure, MEMBERS_MAX, Registered, Registry};
use super::service::{self, Service};
use super::{Joined, wrapped};

/// Registers this member with its `urls`, and waits for the full cluster.
pub(crate) async fn join(config: &Config, urls: &str) -> Result<Joined, String> {
    logging::info("Bootstrapping cluster using v3 discovery.").emit();
    let settings = &config.discovery;
    let key = format!("{}/{}", path(settings, "members"), crate::own_id(config));
    let keys = Keys { settings, service: Service::new(settings) };
    let joined = registry::join(keys, &key, urls).await.map_err(|error| {
        let error = match error {
            Error::InvalidUrl => Error::Refused("discovery: invalid peer URL".to_owned()),
            other => other,
        };
        let line = about(settings, logging::error("discovery failed to join cluster"));
        line.text("error", &error).emit();
        logging::warn("failed to bootstrap; discovery token was already used")
            .field("discovery-token", &settings.token)
            .field("discovery-endpoints", &settings.endpoints)
            .field("error", &wrapped(&error))
            .emit();
        logging::warn("do not reuse discovery token; generate a new one to bootstrap a cluster")
            .emit();
        wrapped(&error)
    })?;
    let line = about(settings, logging::info("discovery joined cluster successfully"));
    line.text("cluster", &joined.cluster).emit();
    Ok(joined)
}

/// The keys of one token.
struct Keys<'a> {
    settings: &'a Discovery,
    service: Service,
}

impl Keys<'_> {
    /// Converts keys to registrations. Like etcd, skips those whose value names no member.
    fn registered(&self, keys: Vec<KeyValue>) -> Vec<Registered> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        let all = keys.into_iter().map(|it| Registered {
            key: text(&it.key),
            urls: text(&it.value),
            created: it.create_revision.unsigned_abs(),
            modified: it.mod_revision.unsigned_abs(),
        });
        let (valid, invalid): (_, Vec<_>) = all.partition(|member| member.urls.contains('='));
        for member in &invalid {
            let line = logging::warn("invalid peer info returned from discovery service");
            about(self.settings, with_member(line, member)).emit();
        }
        valid
    }
}

impl Registry for Keys<'_> {
    async fn size(&mut self) -> Result<String, Failure> {
        let size = self.service.get(&path(self.settings, "_config/size")).await?;
        let size = size.ok_or_else(|| Error::NoSize("discovery: size key not found".to_owned()))?;
        Ok(String::from_utf8_lossy(&size).into_owned())
    }

    async fn members(&mut self) -> Result<(Vec<Registered>, u64), Failure> {
        let prefix = path(self.settings, "members");
        let (keys, revision) = self.service.list(&prefix, MEMBERS_MAX).await?;
        Ok((self.registered(keys), revision.unsigned_abs()))
    }

    async fn register(&mut self, key: &str, urls: &str) -> Result<(), Failure> {
        self.service.put(key, urls).await?;
        let line = about(self.settings, logging::info("register member itself successfully"));
        line.field("memberKey", key).field("memberInfo", urls).emit();
        Ok(())
    }

    async fn watch(&mut self, after: u64) -> Result<Vec<Registered>, Failure> {
        let (prefix, from) = (path(self.settings, "members"), (after + 1).cast_signed());
        let mut watch = self.service.watch(&prefix, from).await?;
        loop {
            let keys = watch.next().await?;
            let members = self.registered(keys);
            if !members.is_empty() {
                return Ok(members);
            }
        }
    }

    fn log(&self, event: Event<'_>) {
        let counts = |msg, size: usize, found: usize| {
            logging::info(msg).field("clusterSize", &size).field("found-peers", &found)
        };
        let line = match event {
            Event::Found { member, .. } => {
                with_member(logging::info("found peer from discovery service"), member)
            }
            Event::Waiting { found, size } => {
                counts("waiting for peers from discovery service", size, found)
            }
            Event::Complete { size } => {
                counts("found all needed peers from discovery service", size, size)
            }
            Event::Retry { step, error, pause } => {
                logging::warn("retry connecting to discovery service")
                    .field("reason", step)
                    .field("error", error)
                    .duration("backoff", pause)
            }
        };
        about(self.settings, line).emit();
    }
}

impl From<service::Failure> for Failure {
    fn from(failure: service::Failure) -> Self {
        match failure {
            service::Failure::Unavailable(text) => Self::Unavailable(text),
            service::Failure::Refused(text) => Error::Refused(text).into(),
        }
    }
}

/// The key `below` the token. Like Go's `path.Join`, resolves `.`, `..` and repeated slashes.
fn path(settings: &Discovery, below: &str) -> String {
    let path = format!("_etcd/registry/{}/{below}", settings.token);
    String::from_utf8_lossy(&store::v2::clean(path.as_bytes())).into_owned()
}

/// Adds the fields that every log line about v3 discovery carries.
fn about(settings: &Discovery, line: logging::Line) -> logging::Line {
    let endpoints = settings.endpoints.join(",");
    line.field("discovery-token", &settings.token).field("discovery-endpoints", &endpoints)
}

fn with_member(line: logging::Line, member: &Registered) -> logging::Line {
    line.field("memberKey", &member.key).field("memberInfo", &member.urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_paths() {
        let of =
            |token: &str| path(&Discovery { token: token.into(), ..<_>::default() }, "members");
        assert_eq!(of("t"), "/_etcd/registry/t/members");
        assert_eq!(of("a//b/./c/"), "/_etcd/registry/a/b/c/members");
        assert_eq!(of(".."), "/_etcd/members");
    }
}
