//! The reasons why an empty member waits. Each text names the cause and the remedy.

use std::fmt;

use base::{ClusterId, MemberId};
use thiserror::Error;

use super::{Content, Nesting, Removal};

/// Why a member neither founds nor joins a cluster now.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Waiting {
    /// These listed members do not answer, and no other member shows a cluster.
    #[error(
        "cannot reach {}; a new cluster forms only when all members of --initial-cluster are up \
         and empty, so start them, or correct the list",
        .0.join(", ")
    )]
    Unreachable(Vec<String>),
    /// These listed members do not report a restored database.
    #[error(
        "no restored data yet from {}; a restore needs all members of --initial-cluster, so wait \
         while they read the source (status 503), start them, or shorten the list on every member",
        .0.join(", ")
    )]
    NotStaged(Vec<String>),
    /// This member has `--restore-from`, but the named member has data.
    #[error(
        "member {0} already belongs to a cluster ({1}); to restore, stop it, move its data aside, \
         and start it with the same --restore-from and --initial-cluster; to join its cluster \
         instead, remove --restore-from from this member"
    )]
    RestoreBesideCluster(String, String),
    /// A listed member would found the cluster with other data.
    #[error(
        "member {name} has {}, but this member has {}; give all members the same source and \
         --restore flags, and restart those that differ",
        describe(*theirs), describe(*own)
    )]
    OtherContent {
        /// The name of that member.
        name: String,
        /// What it has restored.
        theirs: Option<Content>,
        /// What this member has restored.
        own: Option<Content>,
    },
    /// None of the advertised peer URLs answers.
    #[error(
        "this member cannot reach its own peer URL {}; check --initial-advertise-peer-urls, \
         --listen-peer-urls, DNS and the peer certificates",
        .0.join(", ")
    )]
    OwnUrlUnreachable(Vec<String>),
    /// Another process answers at this advertised peer URL.
    #[error(
        "another process answers at this member's peer URL {0}; stop that process, or correct \
         --name and --initial-advertise-peer-urls"
    )]
    OwnUrlTaken(String),
    /// This listed member is empty, but would found a different cluster.
    #[error(
        "member {0} has a different --initial-cluster or --initial-cluster-token; give all \
         members the same values"
    )]
    OtherConfiguration(String),
    /// This listed member is the same process as another listed member.
    #[error("member {0} is the same process as another member; correct --initial-cluster")]
    ListedTwice(String),
    /// This listed member has data, but does not list the members yet.
    #[error("member {0} belongs to a cluster, but has not started yet; see its log if this lasts")]
    Starting(String),
    /// All listed members are empty, but another member sends raft requests.
    #[error(
        "all members of --initial-cluster are empty, but a member of an existing cluster keeps \
         contacting this one, and may have the only copy of the data; add a voter to \
         --initial-cluster, rescue a replica's data, or stop a member that is obsolete"
    )]
    UnlistedCluster,
    /// This member would found the cluster of its flags beside this listed member.
    #[error(
        "refusing to found an empty cluster: {0}, and does not expect this member as a founder; \
         join that cluster with --auto-join, or with `member add` and \
         --initial-cluster-state=existing. A new cluster forms when that member has started \
         without its data, or when all founders have a new --initial-cluster-token"
    )]
    BesideCluster(String),
    /// This member has no `--restore-from`, but the member at this URL has.
    #[error(
        "refusing to found an empty cluster: the member at {0} is restoring {1}; give this member \
         the same --restore-from"
    )]
    BesideRestoring(String, Content),
    /// This member would found a cluster, but was removed from one that may still run.
    #[error(
        "refusing to found an empty cluster: this member was removed from cluster {}, which went \
         on with {}; to join it again, add its voters to --initial-cluster and use --auto-join; to \
         found another cluster, restart with a new --initial-cluster-token, or without the file \
         \"removed\" in the data directory",
        ClusterId(.0.cluster), .0.voters
    )]
    Removed(Removal),
    /// All listed members are empty, but this one lies inside another data directory.
    #[error("{0}")]
    Nested(Nesting),
    /// The member at this URL belongs to a cluster without any listed member.
    #[error(
        "{0} belongs to cluster {1}, which has none of the peer URLs in --initial-cluster; \
         correct the list"
    )]
    ForeignCluster(String, ClusterId),
    /// The member at this URL reports another token.
    #[error(
        "{0} belongs to cluster {1}, which has another --initial-cluster-token; correct \
         --initial-cluster, or use the token with which that cluster was created"
    )]
    OtherToken(String, ClusterId),
    /// The cluster at this URL reports no token, and does not expect this member.
    #[error(
        "{0} belongs to cluster {1}, whose IDs do not match --initial-cluster-token; correct the \
         token or --initial-cluster, or admit this member with `etcdctl member add NAME --learner \
         --peer-urls URLS`, using its --name and --initial-advertise-peer-urls"
    )]
    UnknownToken(String, ClusterId),
    /// All listed members are empty, but not all have found that out.
    #[error(
        "all members are empty, but some have not reached all others yet; see their logs \
         if this lasts"
    )]
    NoAgreement,
    /// This member is a replica, and has found no cluster. These peer URLs have not answered.
    #[error(
        "a replica founds no cluster; start the voters, with an --initial-cluster that lists no \
         replica (not answering: [{}])",
        .0.join(", ")
    )]
    NoVoters(Vec<String>),
    /// This member is a replica, and this voter has its peer URLs.
    #[error(
        "voter {0} has this member's peer URLs, so joining as a replica would cost a voter; remove \
         --replica, or run `etcdctl member remove {0}` if you want fewer voters"
    )]
    VoterAtOwnUrl(MemberId),
    /// Too few voters have their data.
    #[error(
        "joining needs a quorum, but at least half of the voters have empty data directories; \
         give them their volumes back, or restart all members with --restore-from and a backup or \
         the result of `quorate utl rescue --snapshot-file` (see docs/tasks/recovery.md)"
    )]
    QuorumLost,
    /// The listed members belong to different clusters.
    #[error(
        "the members of --initial-cluster belong to different clusters ({}); stop the wrong \
         members, or correct the list",
        .0.join(", ")
    )]
    SeveralClusters(Vec<String>),
    /// No other voter has published a client URL.
    #[error("the cluster exists, but no other voter has published a client URL; {NEEDS_QUORUM}")]
    NoClientUrls,
    /// A member has this member's name or one of its peer URLs, but not the same peer URLs.
    #[error(
        "member {id} ({name}) has this member's name or one of its peer URLs, but its peer URLs \
         are {}; if it is gone for good, run `etcdctl member remove {id}`, and otherwise choose \
         another name and URL",
        urls.join(",")
    )]
    Conflict {
        /// The ID of that member.
        id: MemberId,
        /// Its name.
        name: String,
        /// Its peer URLs.
        urls: Vec<String>,
    },
    /// See [`Failure::Unsuitable`].
    #[error("{0}")]
    Unsuitable(String),
    /// A request to the cluster has failed.
    #[error("cannot {request} through {endpoint}: {failure}")]
    Failed {
        /// The client URL that was used.
        endpoint: String,
        /// The request.
        request: Request,
        /// The cause.
        failure: Failure,
    },
}

fn describe(content: Option<Content>) -> String {
    content.map_or_else(|| "no --restore-from".to_owned(), |it| format!("restored {it}"))
}

const NEEDS_QUORUM: &str = "joining needs a quorum of the other voters, so start or reconnect them";

/// One of etcd's membership requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// A linearizable `MemberList`.
    List,
    /// `MemberRemove`.
    Remove(MemberId),
    /// `MemberAdd` of a learner with [`super::Settings::own_urls`].
    AddLearner,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::List => f.write_str("list the members"),
            Self::Remove(id) => write!(f, "remove the former member {id}"),
            Self::AddLearner => f.write_str("add this member as a learner"),
        }
    }
}

/// Why a request to the cluster has failed. A change may have taken effect all the same.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Failure {
    /// The cluster has not answered in time, or has no leader.
    #[error("{0}; {NEEDS_QUORUM}")]
    Unavailable(String),
    /// The cluster allows no more learners.
    #[error(
        "the cluster allows no more learners; this member waits until the other learner is \
         promoted or removed (see `etcdctl member list`), or the voters' --max-learners is raised"
    )]
    TooManyLearners,
    /// The cluster has answered, but its versions or settings do not allow this member to join.
    #[error("{0}")]
    Unsuitable(String),
    /// The request has failed for another reason, which the text describes.
    #[error("{0}")]
    Other(String),
}
