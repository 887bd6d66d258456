//! Plots how costs grow with size: one panel per table row, with one curve per table. Both axes are
//! logarithmic and equal in all panels, so a constant cost is a horizontal line.
//!
//! *Invariants.* Only tables with a header like `| SERVER, WHAT | 10000 keys | 100000 keys |` are
//! plotted. Labels remain SVG text, so that they can be read, searched and compared.

use std::fmt::Write as _;

use crate::bench::escaped;

const PANELS_IN_A_ROW: usize = 4;
const PANEL_WIDTH: f64 = 220.0;
const PANEL_HEIGHT: f64 = 150.0;
/// The space around the curves for labels.
const MARGIN: f64 = 22.0;
/// The space to the right of the curves for their last values.
const FIGURE_WIDTH: f64 = 36.0;

/// The colour of each table's curves.
const COLOURS: [&str; 3] = ["#d1603d", "#2a9d6f", "#3d7fd1"];
const TEXT: &str = "#808080";

/// One server's cost for each kind of request at each size.
#[derive(Debug, PartialEq)]
struct Table {
    server: String,
    sizes: Vec<f64>,
    rows: Vec<(String, Vec<f64>)>,
}

/// Parses the number at the start of `text`.
fn number(text: &str) -> Option<f64> {
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.');
    text[..end.unwrap_or(text.len())].parse().ok()
}

fn tables(lines: &[String]) -> Vec<Table> {
    let mut tables: Vec<Table> = Vec::new();
    // Whether the current table is plotted; `None` outside of tables.
    let mut is_counted: Option<bool> = None;
    for line in lines {
        let Some(cells) = line.strip_prefix('|') else {
            is_counted = None;
            continue;
        };
        let mut cells = cells.trim_end_matches('|').split('|').map(str::trim);
        let first = cells.next().unwrap_or_default();
        let numbers: Option<Vec<f64>> = cells.map(number).collect();
        let numbers = numbers.filter(|numbers| !numbers.is_empty());
        match (is_counted, numbers, first.split_once(", ")) {
            (None, Some(sizes), Some((server, _))) if sizes.len() > 1 => {
                tables.push(Table { server: server.to_owned(), sizes, rows: Vec::new() });
                is_counted = Some(true);
            }
            (None, ..) => is_counted = Some(false),
            (Some(true), Some(costs), _) => {
                tables.last_mut().expect("counted").rows.push((first.to_owned(), costs));
            }
            _ => {}
        }
    }
    tables
}

/// Abbreviates a number for a label: 87000 becomes 87k.
fn short(number: f64) -> String {
    match number {
        1e6.. => format!("{}M", (number / 1e5).round() / 10.0),
        1e4.. => format!("{:.0}k", number / 1e3),
        1e3.. => format!("{}k", (number / 1e2).round() / 10.0),
        _ => format!("{number:.0}"),
    }
}

/// Returns the position of `number` in a range, from 0 to 1 on a logarithmic scale.
fn part(number: f64, (least, greatest): (f64, f64)) -> f64 {
    (number.max(least) / least).ln() / (greatest / least).ln().max(f64::EPSILON)
}

fn range(numbers: impl Iterator<Item = f64>) -> (f64, f64) {
    numbers.fold((f64::INFINITY, 1.0), |(least, greatest), number| {
        // Clamp to 1, because zero has no logarithm.
        (least.min(number.max(1.0)), greatest.max(number))
    })
}

/// Draws the plot as SVG. Returns `None` if the evidence has no table of sizes.
pub(super) fn draw(evidence: &[String]) -> Option<String> {
    let tables = tables(evidence);
    let titles: Vec<&str> = tables.first()?.rows.iter().map(|(title, _)| title.as_str()).collect();
    let sizes = range(tables.iter().flat_map(|table| table.sizes.iter().copied()));
    let rows = || tables.iter().flat_map(|table| &table.rows);
    let costs = range(rows().flat_map(|(_, costs)| costs.iter().copied()));
    let width = PANEL_WIDTH * PANELS_IN_A_ROW as f64;
    let height = PANEL_HEIGHT * titles.len().div_ceil(PANELS_IN_A_ROW) as f64 + MARGIN;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"sans-serif\" font-size=\"11\" fill=\"{TEXT}\">\n"
    );
    for (at, (table, colour)) in tables.iter().zip(COLOURS).enumerate() {
        let x = 100.0 * at as f64;
        let _ = writeln!(
            out,
            "<text x=\"{x}\" y=\"12\" fill=\"{colour}\">{}</text>",
            escaped(&table.server)
        );
    }
    for (at, title) in titles.iter().enumerate() {
        let left = PANEL_WIDTH * (at % PANELS_IN_A_ROW) as f64;
        let top = MARGIN + PANEL_HEIGHT * (at / PANELS_IN_A_ROW) as f64;
        let _ = writeln!(out, "<g transform=\"translate({left} {top})\">");
        panel(&mut out, title, &tables, sizes, costs);
        out += "</g>\n";
    }
    Some(out + "</svg>\n")
}

fn panel(out: &mut String, title: &str, tables: &[Table], sizes: (f64, f64), costs: (f64, f64)) {
    let bottom = PANEL_HEIGHT - MARGIN;
    let x = |size: f64| part(size, sizes) * (PANEL_WIDTH - MARGIN - FIGURE_WIDTH);
    let y = |cost: f64| bottom - part(cost, costs) * (bottom - 2.0 * MARGIN);
    let _ = writeln!(out, "<text x=\"0\" y=\"14\">{}</text>", escaped(title));
    for (size, anchor) in [(sizes.0, "start"), (sizes.1, "middle")] {
        let (x, y, size) = (x(size), PANEL_HEIGHT - 8.0, short(size));
        let _ = writeln!(out, "<text x=\"{x}\" y=\"{y}\" text-anchor=\"{anchor}\">{size}</text>");
    }
    for (table, colour) in tables.iter().zip(COLOURS) {
        let Some((_, row)) = table.rows.iter().find(|(of, _)| of == title) else { continue };
        let mut points = String::new();
        for (&size, &cost) in table.sizes.iter().zip(row) {
            let _ = write!(points, "{:.1},{:.1} ", x(size), y(cost));
        }
        let _ = writeln!(
            out,
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>",
            points.trim_end()
        );
        if let (Some(&size), Some(&cost)) = (table.sizes.last(), row.last()) {
            let (x, y, cost) = (x(size) + 4.0, y(cost) + 4.0, short(cost));
            let _ =
                writeln!(out, "<text x=\"{x:.1}\" y=\"{y:.1}\" fill=\"{colour}\">{cost}</text>");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_costs_the_same_at_every_size_is_level() {
        let evidence = [
            "12 puts, first",
            "| load | server | ops/s |",
            "|---|---|---|",
            "| put, 1 client | etcd | 100 |",
            "",
            "| etcd, CPU us a request | 10 keys | 1000 keys |",
            "|---|---|---|",
            "| a < b | 1 | 10000 |",
            "",
            "| ours, CPU us a request | 10 keys | 100 keys | 1000 keys |",
            "|---|---|---|---|",
            "| a < b | 100 | 100 | 100 (200) |",
        ]
        .map(str::to_owned);
        let picture = draw(&evidence).expect("two tables");
        for part in [
            ">a &lt; b</text>",
            ">etcd</text>",
            "points=\"0.0,128.0 162.0,44.0\"",
            "points=\"0.0,86.0 81.0,86.0 162.0,86.0\"",
            ">10k</text>",
        ] {
            assert!(picture.contains(part), "{part}: {picture}");
        }
        assert_eq!(picture.matches("<polyline").count(), 2);
        assert_eq!(draw(&evidence[..4]), None);
    }

    #[test]
    fn labels_are_short() {
        let labels = [7.4, 999.0, 1490.0, 87_000.0, 1_060_000.0].map(short);
        assert_eq!(labels, ["7", "999", "1.5k", "87k", "1.1M"]);
    }
}
