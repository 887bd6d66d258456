//! Encodes request headers with HPACK, and caches the encoded block for each method.
//!
//! ```text
//!  first request   POST http  :path=/...Put  :authority=...  te=trailers ...  added to the table
//!  later requests  POST http  62+5  62+4  62+3 ...                            one byte per field
//! ```
//!
//! *Invariants.* The server's dynamic table never evicts an entry: either all fields fit, or none
//! is added.

use http2::hpack::{ENTRY_BYTES, TABLE_BYTES, put_number, put_text};

/// The first HPACK index after the static table.
const FIRST_DYNAMIC: usize = 62;
/// The most fields to add to the dynamic table, so that each index fits in one byte.
const INDEXED_MAX: usize = 60;

/// The indexes of header names in the static table.
const AUTHORITY: u8 = 1;
const PATH: u8 = 4;
const CONTENT_TYPE: u8 = 31;
const USER_AGENT: u8 = 58;
/// The encoded fields `:method: POST`, `:scheme: http` and `:scheme: https`.
const POST: u8 = 0x83;
const HTTP: u8 = 0x86;
const HTTPS: u8 = 0x87;

/// A header name: an index into the static table, or literal text.
enum Name {
    Number(u8),
    Text(&'static str),
}

impl Name {
    /// The size that the name takes in the dynamic table. For indexed names this is an upper bound:
    /// the length of the longest one used here.
    fn size(&self) -> usize {
        match self {
            Name::Number(_) => "content-type".len(),
            Name::Text(text) => text.len(),
        }
    }
}

/// The header encoder of one connection.
pub(crate) struct Heads {
    scheme: u8,
    /// The fields that every request has.
    common: Vec<(Name, String)>,
    methods: Vec<Method>,
    /// The number of fields added to the server's dynamic table: the first request's path, then the
    /// common fields, and then the other paths.
    indexed: usize,
    /// Whether the dynamic table is too small, so that every field is sent as a literal.
    is_literal: bool,
}

struct Method {
    path: &'static str,
    /// The insertion order of the path in the dynamic table, once it is there.
    at: Option<usize>,
    /// The cached header block; empty until the method's first request.
    list: Vec<u8>,
}

impl Heads {
    /// Creates the encoder for calls to the methods in `paths`.
    pub(crate) fn new(
        paths: &[&'static str],
        is_secure: bool,
        authority: &str,
        token: Option<&str>,
    ) -> Heads {
        let mut common = vec![
            (Name::Number(AUTHORITY), authority.to_owned()),
            (Name::Number(CONTENT_TYPE), "application/grpc".to_owned()),
            (Name::Number(USER_AGENT), "quorate-bench".to_owned()),
            (Name::Text("te"), "trailers".to_owned()),
        ];
        common.extend(token.map(|token| (Name::Text("token"), token.to_owned())));
        let method = |path: &&'static str| Method { path, at: None, list: Vec::new() };
        let mut heads = Heads {
            scheme: if is_secure { HTTPS } else { HTTP },
            common,
            methods: paths.iter().map(method).collect(),
            indexed: 0,
            is_literal: false,
        };
        heads.limit(TABLE_BYTES);
        heads
    }

    /// Adapts to the size of the server's dynamic table. Must be called before the first request.
    pub(crate) fn limit(&mut self, bytes: usize) {
        let common = self.common.iter().map(|(name, value)| name.size() + value.len());
        let paths = self.methods.iter().map(|method| ":path".len() + method.path.len());
        let size: usize = common.chain(paths).map(|size| size + ENTRY_BYTES).sum();
        let count = self.common.len() + self.methods.len();
        self.is_literal |= size > bytes.min(TABLE_BYTES) || count > INDEXED_MAX;
    }

    /// Appends the header block for a call to `method`.
    pub(crate) fn write(&mut self, method: usize, out: &mut Vec<u8>) {
        let list = &self.methods[method].list;
        if !list.is_empty() {
            out.extend_from_slice(list);
            return;
        }
        let start = out.len();
        if self.is_literal {
            // A server that has shrunk its table expects a table size update; this one sets the
            // size to 0.
            out.push(0x20);
        }
        out.extend_from_slice(&[POST, self.scheme]);
        let path = self.methods[method].path;
        self.literal(&Name::Number(PATH), path, out);
        let at = self.indexed;
        // Adding the path has shifted the indexes of the other fields by one.
        self.indexed += usize::from(!self.is_literal);
        if at == 0 {
            for (name, value) in &self.common {
                self.literal(name, value, out);
            }
        } else {
            out.extend((1..=self.common.len()).map(|at| self.number(at)));
        }
        if self.is_literal {
            self.methods[method].list = out[start..].to_vec();
            return;
        }
        self.methods[method].at = Some(at);
        if at == 0 {
            self.indexed += self.common.len();
        }
        self.renumber();
    }

    /// Rebuilds the cached blocks, because each new table entry shifts the indexes of the older
    /// ones.
    fn renumber(&mut self) {
        for index in 0..self.methods.len() {
            if let Some(at) = self.methods[index].at {
                let mut list = vec![POST, self.scheme, self.number(at)];
                list.extend((1..=self.common.len()).map(|at| self.number(at)));
                self.methods[index].list = list;
            }
        }
    }

    /// Encodes the table entry that was inserted at position `at`. The newest entry has the lowest
    /// index.
    fn number(&self, at: usize) -> u8 {
        0x80 | (FIRST_DYNAMIC + self.indexed - 1 - at) as u8
    }

    fn literal(&self, name: &Name, value: &str, out: &mut Vec<u8>) {
        let (kind, bits) = if self.is_literal { (0x00, 4) } else { (0x40, 6) };
        match name {
            Name::Number(number) => put_number((*number).into(), kind, bits, out),
            Name::Text(text) => {
                out.push(kind);
                put_text(text.as_bytes(), out);
            }
        }
        put_text(value.as_bytes(), out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http2::hpack::Decoder;

    fn read(decoder: &mut Decoder, heads: &mut Heads, method: usize) -> (usize, String) {
        let mut list = Vec::new();
        heads.write(method, &mut list);
        let mut fields = Vec::new();
        decoder.decode(&list, |field, _| fields.push(format!("{field:?}"))).expect("a list");
        (list.len(), fields.join(" "))
    }

    #[test]
    fn a_server_reads_the_same_fields_from_fewer_bytes() {
        let token = "t".repeat(300);
        for (table, token) in [(4096, None), (4096, Some(&*token)), (100, None), (0, Some(&*token))]
        {
            let mut heads = Heads::new(&["/kv/Put", "/kv/Range"], false, "host:1", token);
            heads.limit(table);
            let mut decoder = Decoder::new(table);
            let (first, put) = read(&mut decoder, &mut heads, 0);
            for part in ["POST", "/kv/Put", "host:1", "application/grpc", "trailers"] {
                assert!(put.contains(part), "{part} in {put}");
            }
            assert_eq!(put.contains(token.unwrap_or("ttt")), token.is_some());
            let (_, range) = read(&mut decoder, &mut heads, 1);
            assert_eq!(range, put.replace("/kv/Put", "/kv/Range"));
            let (later, again) = read(&mut decoder, &mut heads, 0);
            assert_eq!(again, put);
            assert_eq!(later < 10, table == 4096, "{first} then {later} bytes");
            assert_eq!(read(&mut decoder, &mut heads, 1).1, range);
        }
    }
}
