//! Makes the configuration files of members. etcd accepts them too, and ignores our own keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cli::command::Call;
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Flag;
use config::{ClusterState, Config};
use proto::etcdserverpb as pb;
use serde_json::Value;

use crate::authority::unique_word;
use crate::directory::{CA_CERTIFICATE, Holder, MEMBER, check_name, failed};
use crate::member::Member;
use crate::running::Answer;
use crate::settings::Settings;

pub(crate) const FILE: &str = "config.yaml";

pub(crate) const INSTALL_DIR: Flag =
    Flag::text("install-dir", "", "Directory to which you will copy a member's files");
pub(crate) const DATA_DIR: Flag =
    Flag::text("data-dir", "", "Data directory on a member's machine, instead of NAME.etcd");

/// The settings that the members' files share.
#[derive(Default)]
pub(crate) struct Cluster {
    /// The peer URLs of each member.
    peers: BTreeMap<String, Vec<String>>,
    /// The client and peer URLs that are taken.
    urls: BTreeSet<String>,
    /// The client URLs in the existing files.
    pub(crate) client_urls: Vec<String>,
    /// The names of the members whose files found a cluster. The others may not have joined yet.
    founders: BTreeSet<String>,
    /// The names of the existing replicas.
    replicas: BTreeSet<String>,
    /// The values of `max-learners` in the existing files.
    learner_limits: BTreeSet<u64>,
    token: String,
    is_new: bool,
    install_dir: Option<PathBuf>,
    data_dir: Option<String>,
    pub(crate) settings: Settings,
}

impl Cluster {
    /// Reads the files of the `existing` members. Their directories are the defaults of the flags.
    pub(crate) fn read(call: &Call, existing: &[Holder]) -> Outcome<Self> {
        let mut this =
            Self { token: unique_word()?, is_new: existing.is_empty(), ..Self::default() };
        let mut voters = Vec::new();
        for holder in existing {
            let path = holder.path.join(FILE);
            let config = Config::from_file(&path.to_string_lossy(), &mut Vec::new());
            let config = config.map_err(|error| {
                let remedy = "correct the file, or move a removed member's directory elsewhere";
                fail(format!("{error}; {remedy}"))
            })?;
            let peers = &config.initial_advertise_peer_urls;
            let urls = peers.iter().chain(&config.advertise_client_urls);
            this.urls.extend(urls.map(ToString::to_string));
            this.peers.insert(config.name.clone(), peers.iter().map(ToString::to_string).collect());
            this.client_urls.extend(config.advertise_client_urls.iter().map(ToString::to_string));
            if config.initial_cluster_state != ClusterState::Existing && !config.replica {
                this.founders.insert(config.name.clone());
            }
            this.learner_limits.insert(config.max_learners);
            this.token.clone_from(&config.initial_cluster_token);
            // A directory that is named after its member does not suit another member.
            let installed = Path::new(&config.peer_tls.cert_file).parent();
            let own = Path::new("members").join(&holder.name);
            this.install_dir = installed.filter(|it| !it.ends_with(own)).map(Path::to_owned);
            this.data_dir = Some(config.data_dir.clone())
                .filter(|it| !it.is_empty() && *it != format!("{}.etcd", config.name));
            if config.replica {
                this.replicas.insert(config.name);
            } else {
                voters.push(config);
            }
        }
        this.settings = Settings::of(&voters);
        let given = |flag: &Flag| Some(call.values.text(flag.name)).filter(|it| !it.is_empty());
        this.install_dir = given(&INSTALL_DIR).map(PathBuf::from).or(this.install_dir);
        this.data_dir = given(&DATA_DIR).map(str::to_owned).or(this.data_dir);
        Ok(this)
    }

    /// The names of the members that are not existing replicas.
    pub(crate) fn voters(&self) -> Vec<&str> {
        self.peers.keys().filter(|it| !self.replicas.contains(*it)).map(String::as_str).collect()
    }

    /// Fails if a running member's list contradicts the files. A list may have more members, and
    /// may lack those that were added here but have not started.
    pub(crate) fn compare(&self, answer: &Answer) -> Outcome {
        let mut faults = Vec::new();
        for (name, urls) in &self.peers {
            let namesake = answer.members.iter().find(|it| it.name == *name);
            match (find(&answer.members, urls), namesake) {
                (Some(listed), _) if !listed.is_learner && self.replicas.contains(name) => faults
                    .push(format!("{name} is a voter, so remove \"replica: true\" from its file")),
                (None, Some(listed)) => faults.push(format!(
                    "{name} has the peer URL {}, so correct its file",
                    listed.peer_ur_ls.join(",").escape_debug()
                )),
                (None, None) if self.founders.contains(name) => {
                    faults.push(format!("{name} is no member, so move its directory elsewhere"));
                }
                _ => {}
            }
        }
        if faults.is_empty() {
            return Ok(());
        }
        Err(fail(format!(
            "the members' files contradict the member list of {}: {}; if that list is the wrong \
             one, name a current member in --endpoints, or use --offline",
            answer.endpoint,
            faults.join("; ")
        )))
    }

    /// The members that have a file, but are in none of the lists.
    pub(crate) fn unlisted(&self, answers: &[Answer]) -> Vec<&str> {
        let is_listed = |urls| answers.iter().any(|it| find(&it.members, urls).is_some());
        self.peers.iter().filter(|(_, urls)| !is_listed(urls)).map(|(name, _)| &**name).collect()
    }

    /// Adds the listed members that have no file, except one that `new` takes the place of.
    pub(crate) fn complete(&mut self, answer: &Answer, new: &Member) {
        for listed in answer.members.iter().filter(|it| check_name(&it.name).is_ok()) {
            let (name, urls) = (&listed.name, &listed.peer_ur_ls);
            let is_replaced = *name == new.name || urls.contains(&new.url(new.peer_port));
            if is_replaced || self.peers.values().flatten().any(|it| urls.contains(it)) {
                continue;
            }
            self.peers.insert(name.clone(), urls.clone());
            self.replicas.extend(listed.is_learner.then(|| name.clone()));
        }
    }

    /// Makes the next member a replica, unless the existing files leave no place for it.
    pub(crate) fn admit_replica(&mut self) -> Outcome {
        // The last place is for the learner that replaces a lost voter.
        let needed = self.replicas.len() as u64 + 2;
        match Vec::from_iter(&self.learner_limits)[..] {
            [&limit] if limit >= needed => {
                let values = [("replica", true.into()), ("max-learners", limit.into())];
                self.settings.values.extend(values.map(|(key, value)| (key.to_owned(), value)));
                Ok(())
            }
            _ => Err(fail(format!(
                "this replica needs max-learners of at least {needed}, and each further one needs \
                 one more; set the same value in the {FILE} of every voter and replica, here and \
                 on its machine, and restart them one at a time"
            ))),
        }
    }

    /// Adds a member, unless its name or one of its ports is taken.
    pub(crate) fn add(&mut self, member: &Member) -> Outcome {
        let name = &member.name;
        if self.peers.insert(name.clone(), vec![member.url(member.peer_port)]).is_some() {
            return Err(bad_args(format!("two members are named {name}; rename one")));
        }
        for url in [member.client_port, member.peer_port].map(|port| member.url(port)) {
            if let Some(url) = self.urls.replace(url) {
                let remedy = format!("choose other ports with {name}=HOST:PORT:PEER_PORT");
                return Err(bad_args(format!("{url} is used twice; {remedy}")));
            }
        }
        Ok(())
    }

    /// The directory in which a member expects its files.
    pub(crate) fn installed(&self, holder: &Holder) -> Outcome<PathBuf> {
        self.install_dir.clone().map_or_else(|| absolute(&holder.path), Ok)
    }

    /// The value of `initial-cluster`, with or without the existing replicas.
    pub(crate) fn list(&self, has_replicas: bool) -> String {
        let peers =
            self.peers.iter().filter(|(name, _)| has_replicas || !self.replicas.contains(*name));
        let peers =
            peers.flat_map(|(name, urls)| urls.iter().map(move |it| format!("{name}={it}")));
        Vec::from_iter(peers).join(",")
    }

    /// The configuration file of a member that has been added, and the keys of the other members
    /// that were not copied into it.
    pub(crate) fn render(
        &self,
        member: &Member,
        holder: &Holder,
    ) -> Outcome<(String, Vec<String>)> {
        let Member { name, client_port, peer_port, .. } = member;
        let (mut values, mut skipped) =
            (self.settings.values.clone(), self.settings.skipped.clone());
        let mut text = "# For --config-file of Quorate or etcd. You may add settings.\n".to_owned();
        for (key, value) in [
            ("name", name.clone()),
            ("data-dir", self.data_dir.clone().unwrap_or_else(|| format!("{name}.etcd"))),
            ("listen-client-urls", member.listen_url(*client_port)),
            ("advertise-client-urls", member.url(*client_port)),
            ("listen-peer-urls", member.listen_url(*peer_port)),
            ("initial-advertise-peer-urls", member.url(*peer_port)),
            // Without `auto-join`, a member can join only if it lists all others.
            ("initial-cluster", self.list(!self.settings.joins_by_itself())),
            ("initial-cluster-state", if self.is_new { "new" } else { "existing" }.to_owned()),
            ("initial-cluster-token", self.token.clone()),
        ] {
            // A JSON string is valid YAML, and keeps a name such as `no` or `1` a string.
            text += &format!("{key}: {}\n", Value::from(value));
            values.remove(key);
            skipped.remove(key);
        }
        let installed = self.installed(holder)?;
        for port in ["client", "peer"] {
            for (key, file) in [
                ("cert-file", MEMBER.certificate),
                ("key-file", MEMBER.key),
                ("trusted-ca-file", CA_CERTIFICATE),
            ] {
                let key = format!("{port}-transport-security.{key}");
                // Keep a bundle of CAs that the operator has given to all members.
                let shared = values.get(&key).and_then(Value::as_str).map(Path::new);
                if file != CA_CERTIFICATE || shared.is_none_or(|path| path.ends_with(file)) {
                    skipped.remove(&key);
                    values.insert(key, installed.join(file).display().to_string().into());
                }
            }
        }
        Ok((text + &to_yaml(&values), Vec::from_iter(skipped)))
    }
}

/// The member that has one of these peer URLs.
fn find<'a>(members: &'a [pb::Member], urls: &[String]) -> Option<&'a pb::Member> {
    members.iter().find(|member| member.peer_ur_ls.iter().any(|it| urls.contains(it)))
}

fn to_yaml(values: &BTreeMap<String, Value>) -> String {
    let (mut text, mut open) = (String::new(), "");
    for (key, value) in values {
        let line = match key.split_once('.') {
            None => format!("{key}: {value}\n"),
            Some((section, name)) => {
                if std::mem::replace(&mut open, section) != section {
                    text += &format!("{section}:\n");
                }
                format!("  {name}: {value}\n")
            }
        };
        text += match key.as_str() {
            "auto-join" => {
                "# Without this, members that lose their data can found a second cluster.\n"
            }
            "peer-transport-security.allowed-cn" => {
                "  # Users have certificates of the same CA, and must not reach the peer port.\n"
            }
            _ => "",
        };
        text += &line;
    }
    text
}

pub(crate) fn absolute(path: &Path) -> Outcome<PathBuf> {
    std::path::absolute(path).map_err(|error| failed("locate", path, &error))
}
