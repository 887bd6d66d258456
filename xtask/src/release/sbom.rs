//! Writes the software bill of materials of one binary.
//!
//! *Absent.* A serial number, which would differ between two builds.
//!
//! *Contract.* CycloneDX 1.5 in JSON.

use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use super::components::Component;
use super::{Staged, tool};

/// Writes the SBOM into `out`.
pub(super) fn write(staged: &Staged, components: &[Component], out: &Path) -> Result<()> {
    let purl = format!("pkg:generic/quorate@{}?arch={}", staged.version, staged.arch.name());
    let references: Vec<&str> = components.iter().map(|component| &*component.purl).collect();
    let document = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "timestamp": staged.timestamp()?,
            "component": {
                "type": "application",
                "bom-ref": purl,
                "purl": purl,
                "name": "quorate",
                "version": staged.version,
                "licenses": [{"expression": env!("CARGO_PKG_LICENSE")}],
                "hashes": [{"alg": "SHA-256", "content": tool::sha256(&staged.binary())?}],
            },
        },
        "components": Vec::from_iter(components.iter().map(library)),
        "dependencies": [{"ref": purl, "dependsOn": references}],
    });
    tool::write(&out.join(format!("{}.cdx.json", staged.stem())), format!("{document:#}\n"))
}

fn library(component: &Component) -> Value {
    json!({
        "type": "library",
        "bom-ref": component.purl,
        "purl": component.purl,
        "name": component.name,
        "version": component.version,
        "licenses": [{"expression": component.licence}],
    })
}
