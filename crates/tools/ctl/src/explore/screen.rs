//! Fits the tables of `top` to a terminal.

use std::io;

use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// Moves the cursor to the top, clears the screen, and turns off the wrapping of long lines.
const SCREEN_START: &str = "\x1b[H\x1b[J\x1b[?7l";
const SCREEN_END: &str = "\x1b[?7h";

/// The room for output, in characters.
#[derive(Clone, Copy)]
pub(super) struct Screen {
    rows: usize,
    columns: usize,
}

impl Screen {
    pub(super) const UNLIMITED: Screen = Screen { rows: usize::MAX, columns: usize::MAX };

    /// The current size of the terminal, less the row of the cursor.
    pub(super) fn of_stdout() -> Screen {
        match rustix::termios::tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_row > 0 && size.ws_col > 0 => {
                Screen { rows: usize::from(size.ws_row) - 1, columns: size.ws_col.into() }
            }
            _ => Screen::UNLIMITED,
        }
    }

    /// Replaces the content of the terminal with as much of `text` as fits.
    pub(super) fn redraw(self, text: &str) -> String {
        let lines: String = text.lines().take(self.rows).map(|it| self.cut(it) + "\n").collect();
        format!("{SCREEN_START}{lines}{SCREEN_END}")
    }

    /// Aligns `rows`, whose first `numbers` cells are numbers and whose last cell is a name. The
    /// `optional` columns are left out, in that order, while a name does not fit.
    pub(super) fn table(self, rows: &[Vec<String>], numbers: usize, optional: &[usize]) -> String {
        let mut text = aligned(rows, numbers, &[]);
        for count in 1..=optional.len() {
            if text.lines().any(|line| line.width() > self.columns) {
                text = aligned(rows, numbers, &optional[..count]);
            }
        }
        text
    }

    /// Ends a line that is too long with an ellipsis, so that a part of a key is not taken for one.
    fn cut(self, line: &str) -> String {
        if line.width() <= self.columns {
            return line.to_owned();
        }
        let mut used = 0;
        let fitting = line.chars().take_while(|c| {
            used += c.width().unwrap_or(1);
            used < self.columns
        });
        fitting.chain(['…']).collect()
    }
}

fn aligned(rows: &[Vec<String>], numbers: usize, hidden: &[usize]) -> String {
    let widest =
        |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|it| it.width()).max();
    let columns = rows.first().map_or(0, Vec::len);
    let widths: Vec<usize> = (0..columns).map(|it| widest(it).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in rows {
        let Some((name, cells)) = row.split_last() else { continue };
        for (column, (cell, room)) in cells.iter().zip(&widths).enumerate() {
            let padding = " ".repeat(room - cell.width());
            match column < numbers {
                _ if hidden.contains(&column) => {}
                true => text.extend([&padding, cell.as_str(), " "]),
                false => text.extend([" ", cell.as_str(), &padding, " "]),
            }
        }
        text.extend([" ", name, "\n"]);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_displaces_optional_columns_and_is_then_cut_with_a_mark() {
        let rows = [["N", "CLIENT", "KEY"], ["10", "a", "/abcdefgh"]];
        let rows = rows.map(|row| row.map(str::to_owned).to_vec());
        let shown = |columns| {
            let screen = Screen { rows: 2, columns };
            let text = screen.redraw(&screen.table(&rows, 1, &[1]));
            text.replace(SCREEN_START, "").replace(SCREEN_END, "")
        };
        assert_eq!(shown(21), " N  CLIENT  KEY\n10  a       /abcdefgh\n");
        assert_eq!(shown(13), " N  KEY\n10  /abcdefgh\n");
        assert_eq!(shown(12), " N  KEY\n10  /abcdef…\n");
        assert_eq!(Screen { rows: 1, columns: 6 }.cut("日本語です"), "日本…");
    }
}
