//! Reads the settings of the member that is being restored, from flags and its configuration file.

use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Values};
use config::Config;
use net::Url;
use storage::datadir::DataDir;

use super::restore::{DATA_DIR, INITIAL_CLUSTER, INITIAL_CLUSTER_TOKEN, NAME, PEER_URLS, WAL_DIR};
use crate::files::data_dir;

pub(crate) const CONFIG_FILE: Flag = Flag::text(
    "config-file",
    "",
    "The member's configuration file, for its name, directories and cluster; flags override it",
);

/// The values of `--name`, of the `--initial-*` flags and of the directories.
pub(crate) struct MemberSettings {
    pub(crate) name: String,
    pub(crate) members: String,
    pub(crate) token: String,
    pub(crate) urls: String,
    pub(crate) dir: DataDir,
}

impl MemberSettings {
    pub(crate) fn read(values: &Values) -> Outcome<Self> {
        let file = values.changed(CONFIG_FILE.name).then(|| load(values.text(CONFIG_FILE.name)));
        let file = file.transpose()?;
        let setting = |flag: Flag, in_file: fn(&Config) -> String| match &file {
            Some(config) if !values.changed(flag.name) => in_file(config),
            _ => values.text(flag.name).to_owned(),
        };
        let name = setting(NAME, |it| it.name.clone());
        let root = Some(setting(DATA_DIR, |it| it.data_dir.clone())).filter(|it| !it.is_empty());
        let root = root.unwrap_or_else(|| format!("{name}.etcd"));
        Ok(Self {
            name,
            members: setting(INITIAL_CLUSTER, |it| it.initial_cluster.clone()),
            token: setting(INITIAL_CLUSTER_TOKEN, |it| it.initial_cluster_token.clone()),
            urls: setting(PEER_URLS, |it| {
                Vec::from_iter(it.initial_advertise_peer_urls.iter().map(Url::to_string)).join(",")
            }),
            dir: data_dir(root, &setting(WAL_DIR, |it| it.wal_dir.clone())),
        })
    }
}

fn load(path: &str) -> Outcome<Config> {
    let mut config = Config::from_file(path, &mut Vec::new())
        .map_err(|error| fail(format!("--config-file: {error}")))?;
    config.derive();
    Ok(config)
}
