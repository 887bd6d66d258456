//! Writes `THIRD-PARTY-LICENSES`, the notices that must accompany a statically linked binary.

use std::collections::BTreeMap;

use anyhow::Result;

use super::components::Component;
use super::stage::DOCUMENTS;
use super::{Staged, tool};

const INTRODUCTION: &str = "\
The Quorate binary contains the libraries that are listed below: they are statically linked, or
bundled into its web console. Their copyright notices and licences follow the list.

The GNU C Library (glibc) is covered by the GNU Lesser General Public License, version 2.1 or later.
It is used unmodified, from the Debian or Ubuntu package of the listed version; `apt-get source`
downloads its source. You may modify it and link Quorate with your version: install your glibc, and
run `cargo xtask release` in Quorate's source code.

";

/// Writes the file into the staged tree. A text that several libraries share appears once.
pub(super) fn write(staged: &Staged, components: &[Component]) -> Result<()> {
    let mut file = INTRODUCTION.to_owned();
    let mut users_by_text: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Component { name, version, licence, notices, .. } in components {
        file += &format!("  {name} {version}: {licence}\n");
        for text in notices {
            users_by_text.entry(text.trim_end()).or_default().push(name);
        }
    }
    let mut sections: Vec<_> =
        users_by_text.into_iter().map(|(text, users)| (users, text)).collect();
    sections.sort();
    let rule = "=".repeat(80);
    for (mut users, text) in sections {
        users.dedup();
        file += &format!("\n{rule}\n{}\n{rule}\n\n{text}\n", users.join("\n"));
    }
    tool::write(&staged.tree.join(DOCUMENTS).join("THIRD-PARTY-LICENSES"), file)
}
