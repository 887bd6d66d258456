//! Tabulates the CPU time per request by cluster size.

use std::fmt::Write as _;

/// Named values in insertion order.
type Named<T> = Vec<(String, T)>;

/// The CPU time per request for each server, load and cluster size.
#[derive(Default)]
pub(super) struct Sizes {
    servers: Named<Named<Vec<f64>>>,
}

impl Sizes {
    /// Records the CPU time per request, in microseconds, for the next cluster size.
    pub(super) fn add(&mut self, server: &str, load: &str, cost: f64) {
        let loads = entry(&mut self.servers, server);
        entry(loads, load).push(cost);
    }

    /// Formats one Markdown table per server.
    pub(super) fn tables(&self, members: &[usize]) -> String {
        let mut out = String::new();
        for (server, loads) in &self.servers {
            let _ = write!(out, "\n| {server}, CPU us a request |");
            for members in members {
                let _ = write!(
                    out,
                    " {members} {} |",
                    if *members == 1 { "member" } else { "members" }
                );
            }
            let _ = writeln!(out, "\n|---|{}", "---|".repeat(members.len()));
            for (load, costs) in loads {
                let costs: String = costs.iter().map(|cost| format!(" {cost:.1} |")).collect();
                let _ = writeln!(out, "| {load} |{costs}");
            }
        }
        out
    }
}

/// Returns the value for `name`, inserting a default if there is none.
fn entry<'a, T: Default>(all: &'a mut Named<T>, name: &str) -> &'a mut T {
    let at = all.iter().position(|(of, _)| of == name).unwrap_or_else(|| {
        all.push((name.to_owned(), T::default()));
        all.len() - 1
    });
    &mut all[at].1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_a_cost_for_each_size() {
        let mut sizes = Sizes::default();
        for (server, load, cost) in [
            ("etcd", "put", 70.0),
            ("ours", "put", 18.0),
            ("etcd", "put", 163.0),
            ("ours", "put", 46.04),
        ] {
            sizes.add(server, load, cost);
        }
        let expected = "\n| etcd, CPU us a request | 1 member | 3 members |\n|---|---|---|\n\
                        | put | 70.0 | 163.0 |\n\
                        \n| ours, CPU us a request | 1 member | 3 members |\n|---|---|---|\n\
                        | put | 18.0 | 46.0 |\n";
        assert_eq!(sizes.tables(&[1, 3]), expected);
    }
}
