//! Parses query strings and form bodies, as `ParseQuery` of Go's `net/url` does.

use base::percent;

/// The names and values of the parameters, in order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Query(Vec<(Vec<u8>, Vec<u8>)>);

impl Query {
    /// Parses a query string, without the `?`. Malformed pairs are skipped.
    pub fn of(text: Option<&str>) -> Self {
        let mut query = Self::default();
        query.add(text.unwrap_or_default().as_bytes());
        query
    }

    /// Adds all valid `name=value` pairs, and returns Go's error text for the first invalid pair.
    pub fn add(&mut self, text: &[u8]) -> Option<String> {
        let mut wrong = None;
        for pair in text.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
            if pair.contains(&b';') {
                wrong.get_or_insert("invalid semicolon separator in query".to_owned());
                continue;
            }
            let at = pair.iter().position(|byte| *byte == b'=');
            let (name, value) = at.map_or((pair, &[][..]), |at| (&pair[..at], &pair[at + 1..]));
            if let Some(escape) = [name, value].into_iter().find_map(percent::invalid_escape) {
                let escape = String::from_utf8_lossy(escape);
                wrong.get_or_insert(format!("invalid URL escape \"{escape}\""));
                continue;
            }
            self.0.push((unescape(name), unescape(value)));
        }
        wrong
    }

    /// Whether a parameter is given, with any value.
    pub fn has(&self, name: &str) -> bool {
        self.first_bytes(name).is_some()
    }

    /// Whether any occurrence of a parameter has this value.
    pub fn has_value(&self, name: &str, value: &str) -> bool {
        self.0.iter().any(|(known, given)| known == name.as_bytes() && given == value.as_bytes())
    }

    /// The first value of a parameter.
    pub fn first_bytes(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().find(|(known, _)| known == name.as_bytes()).map(|(_, value)| &value[..])
    }

    /// The first value of a parameter, if it is UTF-8.
    pub fn first(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.first_bytes(name)?).ok()
    }
}

fn unescape(text: &[u8]) -> Vec<u8> {
    let text: Vec<u8> = text.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    percent::decode(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_read_as_go_does() {
        let query = Query::of(Some("verbose&exclude=a&exclude=b%20c&exclude=&bad=%zz&x=1=2"));
        assert!(query.has("verbose") && !query.has("bad"));
        assert!(query.has_value("exclude", "a") && query.has_value("exclude", "b c"));
        assert!(!query.has_value("exclude", "b"));
        assert_eq!(query.first("x"), Some("1=2"));
        assert_eq!(Query::of(None), Query::default());
    }
}
