//! Reads the lines of a text file as editors and shells save it: in UTF-8 or UTF-16, with or
//! without a byte order mark.

use std::io::{self, BufRead, Read as _};

/// The size limit of a line, far above the encoded size of any value that a cluster accepts.
const LINE_BYTES_MAX: usize = 256 << 20;

/// The starts of the lines that are skipped: comments, and the messages of `ctl` that a terminal
/// merges into an export. The export's checksum shows that no key is among them.
const SKIPPED: [&str; 8] = [
    "#",
    "//",
    "Password:",
    "{\"level\":",
    "Warning: ",
    "Hint: ",
    "Exported ",
    "Keys with a lease",
];

pub(super) struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    /// The number of the last line that was read.
    pub(super) number: u64,
}

impl<'a> Lines<'a> {
    /// UTF-8 is streamed, because an export may be as large as a database. UTF-16 is decoded first.
    pub(super) fn new(mut input: Box<dyn BufRead + 'a>) -> io::Result<Lines<'a>> {
        let mut bytes = match input.fill_buf()? {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Vec::new(),
            [b'{', 0, ..] => vec![0xff, 0xfe],
            [0, b'{', ..] => vec![0xfe, 0xff],
            _ => return Ok(Lines { input, number: 0 }),
        };
        input.read_to_end(&mut bytes)?;
        let text = platform::text::decode(&bytes).map_err(io::Error::other)?;
        Ok(Lines { input: Box::new(io::Cursor::new(text)), number: 0 })
    }

    /// Returns the next line that is neither blank nor [`SKIPPED`], in UTF-8 and trimmed.
    pub(super) fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            let mut line = Vec::new();
            (&mut self.input).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
            if line.is_empty() {
                return Ok(None);
            }
            self.number += 1;
            if line.len() >= LINE_BYTES_MAX {
                return Err(io::Error::other(format!("line {} is too long", self.number)));
            }
            let text = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line).trim_ascii();
            if !text.is_empty() && !SKIPPED.iter().any(|start| text.starts_with(start.as_bytes())) {
                return Ok(Some(text.to_vec()));
            }
        }
    }
}
