//! Checks the console's source files and its lock file.
//!
//! *Absent.* What ESLint, Prettier and the TypeScript compiler check. They need Node.js, and run in
//! the CI step `web`.

use super::rust::LINES_MAX;
use super::{File, Finding};

/// The end of the path of npm's lock files, of which the examples also have one.
const LOCK_FILE: &str = "/package-lock.json";

/// Whether a tool wrote the file from other people's packages. CI checks such a file by building or
/// installing it, and any version number may occur in it.
pub(super) fn is_tool_output(path: &str) -> bool {
    path.ends_with(LOCK_FILE) || path.starts_with("web/dist/")
}

pub(super) fn check(file: &File) -> Vec<Finding> {
    let mut findings = Vec::new();
    if file.path.ends_with(LOCK_FILE) {
        let lines = file.text.lines().enumerate();
        for (index, _) in lines.filter(|(_, line)| line.trim_start().starts_with("\"resolved\":")) {
            let advice = "names a registry: run `npm install` there, with an .npmrc that omits it";
            findings.push(file.finding(index + 1, advice));
        }
    }
    let is_source = [".ts", ".tsx", ".css"].iter().any(|end| file.path.ends_with(end));
    if !is_source || is_tool_output(&file.path) {
        return findings;
    }
    if !file.text.starts_with("//") && !file.text.starts_with("/*") {
        let advice = "no header: begin the file with a comment of one sentence on its purpose";
        findings.push(file.finding(1, advice));
    }
    if file.text.lines().count() > LINES_MAX {
        let advice = format!("longer than {LINES_MAX} lines: split the module by what it does");
        findings.push(file.finding(LINES_MAX + 1, advice));
    }
    findings
}

#[cfg(test)]
mod tests {
    use crate::tidy::tests::expect;

    #[test]
    fn source_has_a_header_and_a_bounded_length_but_built_files_need_neither() {
        let long = "a;\n".repeat(1201);
        expect("web/src/a.tsx", &long, &["a.tsx:1: no header", "a.tsx:1201: longer than"]);
        expect("web/src/a.css", "/* Purpose. */\n", &[]);
        expect("web/dist/app.css", &long, &[]);
        expect("web/dist/files.rs", "[]\n", &[]);
    }

    #[test]
    fn tool_output_names_no_registry_and_no_machine() {
        let lock = "{\n  \"resolved\": \"https://mirror.example/a.tgz\"\n}\n";
        expect("web/package-lock.json", lock, &["package-lock.json:2: names a registry"]);
        expect("web/dist/app.js", concat!("'/ho", "me/me/a.ts'"), &["machine-specific path"]);
    }
}
