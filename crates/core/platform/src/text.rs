//! Decodes a text file from the encodings that editors and Windows tools save.

/// Decodes UTF-8, or UTF-16 if `bytes` start with its byte order mark. The mark is removed.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => from_utf8(rest),
        bytes => from_utf8(bytes),
    }
}

fn from_utf8(bytes: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(bytes);
    text.map(str::to_owned)
        .map_err(|error| format!("invalid UTF-8 at byte {}", error.valid_up_to()))
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks();
    if !rest.is_empty() {
        return Err("incomplete UTF-16 character".to_owned());
    }
    let units: Vec<u16> = units.iter().copied().map(unit).collect();
    String::from_utf16(&units).map_err(|_| "invalid UTF-16".to_owned())
}
