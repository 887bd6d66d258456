//! Finds single elements in the XML of a store's responses. `object_store` does the real parsing.

use quick_xml::escape::{EscapeError, unescape};

use super::refusal;
use crate::check_name;
use crate::failure::Failure;

/// The text of the first element with this name.
pub(super) fn element(xml: &str, name: &str) -> Option<String> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let text = rest.split_once('<')?.0;
    Some(match unescape(text) {
        Ok(plain) => plain.into_owned(),
        // No valid name has a control character.
        Err(EscapeError::InvalidCharRef(_)) => "\0".to_owned(),
        Err(_) => text.to_owned(),
    })
}

/// Whether the root element is `Error`.
pub(super) fn is_error(xml: &str) -> bool {
    let root = xml.split('<').skip(1).find(|tag| !tag.starts_with(['?', '!']));
    root.is_some_and(|tag| tag.starts_with("Error>") || tag.starts_with("Error "))
}

/// Removes the objects whose names a backup never has, such as `a//b` or the marker `folder/`. The
/// library fails an entire listing for some of them.
///
/// Also refuses a page that is not a listing, which the library would take for an empty one, and a
/// page that is cut without a token, which it would take for the last one.
pub(super) fn clean_listing(xml: &str) -> Result<String, Failure> {
    let (open, close, key) = if xml.contains("<EnumerationResults") {
        ("<Blob>", "</Blob>", "Name")
    } else if xml.contains("<ListBucket") {
        if is_cut(xml) {
            return Err(refusal::cut_listing());
        }
        ("<Contents>", "</Contents>", "Key")
    } else {
        return Err(refusal::not_a_store());
    };
    let mut pieces = xml.split(open);
    let mut cleaned = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        // The library trims names, and would then report one that does not exist.
        let is_odd = |name: String| check_name(&name).is_err() || name.trim() != name;
        match piece.split_once(close) {
            Some((entry, after)) if element(entry, key).is_some_and(is_odd) => cleaned += after,
            _ => cleaned.extend([open, piece]),
        }
    }
    Ok(cleaned)
}

/// Whether a page of S3 or Google Cloud Storage announces more names, but has no token with which
/// to ask for them. Azure announces more names only by its token.
fn is_cut(xml: &str) -> bool {
    let has = |name| element(xml, name).is_some_and(|text| !text.trim().is_empty());
    let has_more = match element(xml, "IsTruncated") {
        Some(flag) => ["true", "1"].contains(&flag.trim().to_ascii_lowercase().as_str()),
        None => has("NextMarker"),
    };
    has_more && !has("NextContinuationToken")
}
