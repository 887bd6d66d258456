//! The two container images, each as an OCI archive with an index of all architectures.
//!
//! ```text
//! index.json ──tags──> index ──architectures──> manifest ──> configuration
//!                                                        ├─> layer with the binary (shared)
//!                                                        └─> layer with the data directories
//! ```
//!
//! *Invariants.* The image `etcd` has the command, paths, user and working directory of etcd's
//! image, and each of its tags is a semantic version that starts with the announced etcd release.
//! The image `quorate` has the settings of `deploy/Containerfile`.
//!
//! *Contract.* The OCI image specification 1.1, and the `Dockerfile` of etcd v3.7.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::stage::DOCUMENTS;
use super::{Staged, tool};

/// The start of all media types.
const MEDIA: &str = "application/vnd.oci.image";

/// The unprivileged user and group, as in distroless images.
const NONROOT: u32 = 65532;

/// Mozilla's root certificates. The machine's own bundle may also contain private authorities.
const AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";

/// What distinguishes the two images.
struct Flavor {
    name: &'static str,
    tags: Vec<String>,
    /// The `config` object of the image configuration.
    settings: Value,
    /// The owner of the data directories.
    owner: u32,
    /// The data directories with their modes.
    directories: &'static [(&'static str, u32)],
}

/// A compressed layer.
struct Layer {
    path: PathBuf,
    digest: String,
    uncompressed_digest: String,
}

/// Writes both images into `out`. `work` is an empty directory.
pub(super) fn build(trees: &[Staged], work: &Path, out: &Path) -> Result<()> {
    let first = trees.first().context("there is no binary to put into an image")?;
    let base = |staged: &Staged| base_layer(staged, &work.join(staged.arch.name()));
    let bases = trees.iter().map(base).collect::<Result<Vec<_>>>()?;
    for flavor in [drop_in(first), unprivileged(first)] {
        let layout = work.join(format!("{}-layout", flavor.name));
        let data = data_layer(first, &flavor, &work.join(format!("{}-data", flavor.name)))?;
        let mut manifests = Vec::new();
        for (staged, base) in trees.iter().zip(&bases) {
            manifests.push(add_manifest(&layout, staged, &flavor, [base, &data])?);
        }
        let image = add_json(&layout, "index", &index(&manifests))?;
        let tag = |tag: &String| {
            let mut entry = image.clone();
            entry["annotations"] = json!({"org.opencontainers.image.ref.name": tag});
            entry
        };
        let tagged: Vec<Value> = flavor.tags.iter().map(tag).collect();
        tool::write(&layout.join("index.json"), index(&tagged).to_string())?;
        tool::write(&layout.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
        let archive = out.join(format!("quorate-{}-image-{}.tar", first.version, flavor.name));
        tool::output(first.tar(&layout, &archive, 0).args(["oci-layout", "index.json", "blobs"]))?;
    }
    Ok(())
}

/// The image that replaces etcd's.
fn drop_in(staged: &Staged) -> Flavor {
    let (etcd, quorate) = (&staged.etcd_version, staged.version);
    Flavor {
        name: "etcd",
        // These are the forms of etcd and of kubeadm, and one that later releases do not reuse.
        tags: vec![format!("v{etcd}"), format!("{etcd}-0"), format!("v{etcd}-quorate.{quorate}")],
        settings: json!({
            "Cmd": ["/usr/local/bin/etcd"],
            "Env": [
                "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                "SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt",
            ],
            "User": "0",
            "WorkingDir": "/var/lib/etcd/",
        }),
        owner: 0,
        directories: &[("var/etcd", 0o755), ("var/lib/etcd", 0o755)],
    }
}

/// The image that runs without privileges, and takes flags as its arguments.
fn unprivileged(staged: &Staged) -> Flavor {
    Flavor {
        name: "quorate",
        tags: vec![staged.version.to_owned()],
        settings: json!({
            "Entrypoint": ["quorate"],
            "Env": ["PATH=/usr/local/bin", "QUORATE_IMAGE_DIR=/data"],
            "User": format!("{NONROOT}:{NONROOT}"),
            "Volumes": {"/data": {}},
        }),
        owner: NONROOT,
        directories: &[("data", 0o700)],
    }
}

/// Makes the layer that both images share, in the new directory `top`.
fn base_layer(staged: &Staged, top: &Path) -> Result<Layer> {
    tool::link(&staged.tree.join("bin"), &top.join("usr/local/bin"))?;
    tool::link(&staged.tree.join(DOCUMENTS), &top.join("usr").join(DOCUMENTS))?;
    let mut bundle = String::new();
    for path in tool::list(Path::new(AUTHORITIES)).context("install ca-certificates")? {
        bundle += tool::read(&path)?.trim_end();
        bundle += "\n";
    }
    tool::write(&top.join("etc/ssl/certs/ca-certificates.crt"), bundle)?;
    let copyright = "usr/share/doc/ca-certificates/copyright";
    tool::copy(&Path::new("/").join(copyright), &top.join(copyright))?;
    let users =
        format!("root:x:0:0::/:/sbin/nologin\nnonroot:x:{NONROOT}:{NONROOT}::/:/sbin/nologin\n");
    tool::write(&top.join("etc/passwd"), users)?;
    tool::write(&top.join("etc/group"), format!("root:x:0:\nnonroot:x:{NONROOT}:\n"))?;
    // The profiler writes to /tmp.
    tool::set_mode(&tool::directory(&top.join("tmp"))?, 0o1777)?;
    pack(staged, top, 0)
}

fn data_layer(staged: &Staged, flavor: &Flavor, top: &Path) -> Result<Layer> {
    for (directory, mode) in flavor.directories {
        tool::set_mode(&tool::directory(&top.join(directory))?, *mode)?;
    }
    pack(staged, top, flavor.owner)
}

fn pack(staged: &Staged, top: &Path, owner: u32) -> Result<Layer> {
    let archive = top.with_extension("tar");
    let entries = tool::list(top)?;
    let names = entries.iter().filter_map(|path| path.file_name());
    tool::output(staged.tar(top, &archive, owner).args(names))?;
    let uncompressed_digest = tool::sha256(&archive)?;
    let path = staged.gzip(&archive)?;
    Ok(Layer { digest: tool::sha256(&path)?, path, uncompressed_digest })
}

/// Adds the image of one architecture to `layout`, and returns its descriptor.
fn add_manifest(
    layout: &Path,
    staged: &Staged,
    flavor: &Flavor,
    layers: [&Layer; 2],
) -> Result<Value> {
    let mut settings = flavor.settings.clone();
    settings["ExposedPorts"] = json!({"2379/tcp": {}, "2380/tcp": {}});
    settings["Labels"] = json!({
        "org.opencontainers.image.title": "Quorate",
        "org.opencontainers.image.version": staged.version,
        "org.opencontainers.image.licenses": env!("CARGO_PKG_LICENSE"),
    });
    let differences = layers.map(|layer| format!("sha256:{}", layer.uncompressed_digest));
    let configuration = json!({
        "architecture": staged.arch.name(),
        "os": "linux",
        "created": staged.timestamp()?,
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": differences},
    });
    let add_layer =
        |layer: &&Layer| add_blob(layout, "layer.v1.tar+gzip", &layer.path, &layer.digest);
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": format!("{MEDIA}.manifest.v1+json"),
        "config": add_json(layout, "config", &configuration)?,
        "layers": layers.iter().map(add_layer).collect::<Result<Vec<_>>>()?,
    });
    let mut descriptor = add_json(layout, "manifest", &manifest)?;
    descriptor["platform"] = json!({"architecture": staged.arch.name(), "os": "linux"});
    Ok(descriptor)
}

fn index(manifests: &[Value]) -> Value {
    json!({
        "schemaVersion": 2,
        "mediaType": format!("{MEDIA}.index.v1+json"),
        "manifests": manifests,
    })
}

/// Stores a document in `layout`, and returns its descriptor.
fn add_json(layout: &Path, kind: &str, document: &Value) -> Result<Value> {
    let path = layout.with_extension("json");
    tool::write(&path, document.to_string())?;
    add_blob(layout, &format!("{kind}.v1+json"), &path, &tool::sha256(&path)?)
}

/// Stores a copy of a file in `layout`, and returns its descriptor.
fn add_blob(layout: &Path, media_type: &str, path: &Path, digest: &str) -> Result<Value> {
    tool::copy(path, &layout.join("blobs/sha256").join(digest))?;
    Ok(json!({
        "mediaType": format!("{MEDIA}.{media_type}"),
        "digest": format!("sha256:{digest}"),
        "size": std::fs::metadata(path)?.len(),
    }))
}
