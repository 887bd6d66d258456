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

pub(super) struct Lines<R> {
    input: R,
    /// Decodes a code unit, if the file is in UTF-16.
    utf16: Option<fn([u8; 2]) -> u16>,
    /// The number of the last line that was read.
    pub(super) number: u64,
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(mut input: R) -> io::Result<Lines<R>> {
        let utf16: Option<fn([u8; 2]) -> u16> = match input.fill_buf()? {
            [0xff, 0xfe, ..] | [b'{', 0, ..] => Some(u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, b'{', ..] => Some(u16::from_be_bytes),
            _ => None,
        };
        Ok(Lines { input, utf16, number: 0 })
    }

    /// Returns the next line that is neither blank nor [`SKIPPED`], in UTF-8 and trimmed.
    pub(super) fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            let line = self.read()?;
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

    /// Reads up to and including the next line feed. The result is empty at the end of the file.
    fn read(&mut self) -> io::Result<Vec<u8>> {
        let Some(decode) = self.utf16 else {
            let mut line = Vec::new();
            (&mut self.input).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
            return Ok(line);
        };
        let (mut units, mut unit) = (Vec::new(), [0; 2]);
        while units.last() != Some(&u16::from(b'\n'))
            && units.len() < LINE_BYTES_MAX
            && !self.input.fill_buf()?.is_empty()
        {
            self.input.read_exact(&mut unit)?;
            units.push(decode(unit));
        }
        String::from_utf16(&units).map(String::into_bytes).map_err(io::Error::other)
    }
}
