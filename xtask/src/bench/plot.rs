//! Plots the ratios as one bar per load. A bar points left of the line at 1 if the figure is lower
//! than the first server's. The scale is logarithmic, so half and double are equally long.
//!
//! *Invariants.* Text stays text, so that it can be read, searched and compared.

use std::fmt::Write as _;

use super::report::{CPU, Ratios, Spread};

/// The panels: a title, an index into `report::METRICS`, and whether higher is better.
const PANELS: [(&str, usize, bool); 4] =
    [("ops/s", 0, true), ("p99", 2, false), ("server CPU", CPU, false), ("peak memory", 5, false)];

const TITLE_WIDTH: f64 = 370.0;
const PANEL_WIDTH: f64 = 170.0;
/// The maximum length of a bar, measured from the line at 1.
const HALF_WIDTH: f64 = 60.0;
const ROW_HEIGHT: f64 = 22.0;
const HEAD_HEIGHT: f64 = 30.0;
/// The largest ratio that fits in a panel. The smallest is its inverse.
const RATIO_MAX: f64 = 8.0;

const BETTER: &str = "#2a9d6f";
const WORSE: &str = "#d1603d";
const TEXT: &str = "#808080";

/// The horizontal distance of `ratio` from the line at 1.
fn offset(ratio: f64) -> f64 {
    (ratio.ln() / RATIO_MAX.ln()).clamp(-1.0, 1.0) * HALF_WIDTH
}

/// Escapes text for SVG.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Draws the plot as SVG.
pub(super) fn draw(rows: &[Ratios]) -> String {
    let width = TITLE_WIDTH + PANEL_WIDTH * PANELS.len() as f64;
    let height = HEAD_HEIGHT + ROW_HEIGHT * rows.len() as f64;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"sans-serif\" font-size=\"12\" fill=\"{TEXT}\">\n"
    );
    for (panel, (title, ..)) in PANELS.iter().enumerate() {
        let one = line_at_one(panel);
        let _ = writeln!(out, "<text x=\"{one}\" y=\"16\" text-anchor=\"middle\">{title}</text>");
        let _ = writeln!(
            out,
            "<line x1=\"{one}\" x2=\"{one}\" y1=\"{HEAD_HEIGHT}\" y2=\"{height}\" stroke=\"{TEXT}\"/>"
        );
    }
    for (row, Ratios { title, spreads }) in rows.iter().enumerate() {
        let top = HEAD_HEIGHT + ROW_HEIGHT * row as f64;
        let _ = writeln!(out, "<text x=\"0\" y=\"{}\">{}</text>", top + 15.0, escaped(title));
        for (panel, (_, metric, more_is_better)) in PANELS.iter().enumerate() {
            if let Some(spread) = &spreads[*metric] {
                bar(&mut out, line_at_one(panel), top, spread, *more_is_better);
            }
        }
    }
    out + "</svg>\n"
}

fn line_at_one(panel: usize) -> f64 {
    TITLE_WIDTH + PANEL_WIDTH * panel as f64 + HALF_WIDTH
}

/// Draws the median as a bar, the range as a line across it, and the median's value.
fn bar(out: &mut String, one: f64, top: f64, spread: &Spread, more_is_better: bool) {
    let Spread { median, least, greatest } = *spread;
    let colour = if (median >= 1.0) == more_is_better { BETTER } else { WORSE };
    let (from, to) = (offset(median).min(0.0), offset(median).max(0.0));
    let _ = writeln!(
        out,
        "<rect x=\"{:.1}\" y=\"{}\" width=\"{:.1}\" height=\"12\" fill=\"{colour}\"/>",
        one + from,
        top + 5.0,
        to - from
    );
    let _ = writeln!(
        out,
        "<line x1=\"{:.1}\" x2=\"{:.1}\" y1=\"{y}\" y2=\"{y}\" stroke=\"{TEXT}\"/>",
        one + offset(least),
        one + offset(greatest),
        y = top + 11.0
    );
    let x = one + HALF_WIDTH + 4.0;
    let _ = writeln!(out, "<text x=\"{x}\" y=\"{}\">x{median:.2}</text>", top + 15.0);
}

#[cfg(test)]
mod tests {
    use super::super::report::METRICS;
    use super::*;

    #[test]
    fn a_bar_lies_on_the_side_of_its_ratio() {
        let spread = |median: f64| Some(Spread { median, least: median / 2.0, greatest: median });
        let mut spreads = vec![None; METRICS.len()];
        (spreads[0], spreads[4]) = (spread(8.0), spread(0.125));
        let picture = draw(&[Ratios { title: "a < b".to_owned(), spreads }]);
        // Higher throughput points right and lower CPU points left; both are coloured as better.
        for part in [
            "a &lt; b",
            "<rect x=\"430.0\" y=\"35\" width=\"60.0\" height=\"12\" fill=\"#2a9d6f\"/>",
            "<rect x=\"710.0\" y=\"35\" width=\"60.0\" height=\"12\" fill=\"#2a9d6f\"/>",
            ">x8.00</text>",
        ] {
            assert!(picture.contains(part), "{part}: {picture}");
        }
        assert_eq!(picture.matches("<rect").count(), 2, "what is not known has no bar");
    }
}
