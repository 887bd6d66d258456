//! Reads a member's flags, variables and volumes from a static pod manifest.

use std::path::PathBuf;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_saphyr::DuplicateKeyPolicy;

use super::invocation::Invocation;

/// Reads a key that a template has left without a value as if it were absent.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// Any object of Kubernetes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    #[serde(deserialize_with = "or_default")]
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    #[serde(deserialize_with = "or_default")]
    containers: Vec<Container>,
    #[serde(deserialize_with = "or_default")]
    volumes: Vec<Volume>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    name: String,
    #[serde(deserialize_with = "or_default")]
    command: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    args: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    env: Vec<Variable>,
    #[serde(deserialize_with = "or_default")]
    env_from: Vec<IgnoredAny>,
    #[serde(deserialize_with = "or_default")]
    volume_mounts: Vec<Mount>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Variable {
    name: String,
    #[serde(deserialize_with = "or_default")]
    value: String,
    value_from: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Mount {
    name: String,
    mount_path: PathBuf,
    #[serde(deserialize_with = "or_default")]
    sub_path: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    name: String,
    host_path: Option<HostPath>,
}

#[derive(Deserialize)]
struct HostPath {
    path: PathBuf,
}

/// The invocation of the pod's only container, or of the container named `etcd`.
pub(super) fn parse(text: &str) -> Result<Invocation, String> {
    let options = serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins };
    let objects = serde_saphyr::from_multiple_with_options::<Object>(text, options);
    let objects = objects.map_err(|error| {
        let line = error.location().and_then(|it| usize::try_from(it.line()).ok());
        let (error, hint) = (error.to_string(), config::yaml_hint(text, line));
        format!("not a pod manifest: {}{hint}", error.lines().next().unwrap_or_default())
    })?;
    let mut pods = objects.into_iter().map(|it| it.spec).filter(|it| !it.containers.is_empty());
    let spec = pods.next().ok_or("not a pod manifest: there is no spec.containers")?;
    if pods.next().is_some() {
        return Err("the file has several pods; name a file with only the member's".into());
    }
    let is_only = spec.containers.len() == 1;
    let container = spec.containers.into_iter().find(|it| is_only || it.name == "etcd");
    let container = container.ok_or("the pod has no container named etcd")?;
    if !container.env_from.is_empty() {
        return Err("the variables of envFrom are known only to the running pod; use --pid".into());
    }

    let mut words = [container.command, container.args].concat();
    if words.first().is_some_and(|word| !word.starts_with('-')) {
        let program = words.remove(0);
        if !matches!(program.rsplit('/').next(), Some("etcd" | "quorate")) {
            return Err(format!("the container starts {program:?}, not etcd; use --pid"));
        }
    }
    let mut variables: Vec<(String, String)> = Vec::new();
    for Variable { name, value, value_from } in &container.env {
        let reference = format!("$({name})");
        let mut texts = words.iter().chain(container.env.iter().map(|it| &it.value));
        let is_used = name.starts_with("ETCD_") || texts.any(|text| text.contains(&reference));
        if value_from.is_some() && is_used {
            return Err(format!("the value of {name} is known only to the running pod; use --pid"));
        }
        variables.push((name.clone(), expand(value, &variables)));
    }
    if words.is_empty() && !variables.iter().any(|(name, _)| name.starts_with("ETCD_")) {
        return Err("the container has no flags or ETCD_* variables; use --pid".into());
    }
    let flags = words.iter().map(|word| expand(word, &variables)).collect();

    let mount = |mount: Mount| {
        let volume = spec.volumes.iter().find(|volume| volume.name == mount.name);
        let host = volume.and_then(|volume| volume.host_path.as_ref());
        (mount.mount_path, host.map(|host| host.path.join(&mount.sub_path)))
    };
    let mounts = container.volume_mounts.into_iter().map(mount).collect();
    Ok(Invocation { program: String::new(), flags, variables, mounts, working_dir: None })
}

/// Replaces each `$(NAME)` as Kubernetes does.
fn expand(text: &str, variables: &[(String, String)]) -> String {
    let replace =
        |text: String, (name, value): &(String, String)| text.replace(&format!("$({name})"), value);
    variables.iter().rev().fold(text.to_owned(), replace)
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "
spec:
  containers:
    - name: sidecar
    - name: etcd
      command: [/usr/local/bin/etcd, --name=$(NODE)]
      args: [--max-txn-ops, '256']
      env:
        - {name: NODE, value: a}
        - {name: UNUSED, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
      volumeMounts:
        - {name: data, mountPath: /data, subPath: a}
        - {name: keys, mountPath: /data/keys}
  volumes:
    - {name: data, hostPath: {path: /srv}}
    - {name: keys, secret: {secretName: keys}}
";

    #[test]
    fn flags_are_expanded_and_paths_are_those_of_the_host() {
        let invocation = parse(POD).unwrap();
        assert_eq!(invocation.flags, ["--name=a", "--max-txn-ops", "256"]);
        assert_eq!(invocation.locate("/data/etcd").as_deref(), Some("/srv/a/etcd"));
        for hidden in ["/data/keys/a.pem", "/database", "relative"] {
            assert_eq!(invocation.locate(hidden), None, "{hidden}");
        }
    }

    #[test]
    fn the_output_of_a_template_is_read() {
        let text = "# A header\n---\n# Source: a\n---\nkind: Service\nspec: {ports: []}\n---\n\
            spec:\n  volumes:\n  containers:\n  - command: [etcd]\n    \
            command: [etcd, --name=a]\n    \
            args:\n    envFrom: null\n    volumeMounts: ~\n    env:\n    - name: ETCD_CORS\n      \
            value:\n    - {name: ETCD_MAX_WALS, value: 7, valueFrom: null}\n---\n";
        for text in [text.to_owned(), text.replace('\n', "\r\n")] {
            let Invocation { flags, variables, .. } = parse(&text).unwrap();
            assert_eq!(flags, ["--name=a"]);
            assert_eq!(Vec::from_iter(variables.iter().map(|(_, value)| value)), ["", "7"]);
        }
        assert!(parse(&format!("{POD}---{POD}")).unwrap_err().contains("several pods"));
        let open = parse(&POD.replace("value: a", "value: '{{ node }}'")).unwrap();
        assert!(open.without_placeholders().unwrap_err().starts_with("--name has a placeholder"));
    }

    #[test]
    fn settings_that_only_the_running_pod_knows_are_not_guessed() {
        for (from, to) in [("$(NODE)", "$(UNUSED)"), ("/usr/local/bin/etcd", "/bin/sh")] {
            let error = parse(&POD.replace(from, to)).unwrap_err();
            assert!(error.ends_with("use --pid"), "{error}");
        }
    }
}
