//! Database pages, which are read in place without decoding.
//!
//! ```text
//! page    | id u64 | flags u16 | count u16 | overflow u32 | elements.. | data..        |
//! leaf    | flags u32 | pos u32 | ksize u32 | vsize u32 |   value follows key
//! branch  | pos u32 | ksize u32 | child u64 |               key = first key below the child
//! ```
//!
//! *Invariants.*
//! 1. A [`Page`] has been validated: its number matches its position, its kind is known, every
//!    element lies inside it, and its keys strictly ascend. So accessors stay in bounds.
//! 2. All integers are little-endian. `pos` is relative to the start of its element.
//!
//! The element accessors are `#[inline]`, because scans in other modules call them for every row.
//!
//! *Contract.* go.etcd.io/bbolt v1.5.0, `internal/common/page.go`.

use std::cmp::Ordering;
use std::fmt;

use bytes::Bytes;

/// The size of a page header.
pub(super) const HEADER: usize = 16;
/// The size of a leaf or branch element, excluding its key and value.
pub(super) const ELEMENT: usize = 16;
/// The size of a bucket header (root page and sequence), which precedes an inline page.
pub(super) const BUCKET: usize = 16;
/// The first page that is not a meta page.
pub(super) const FIRST: u64 = 2;
/// The maximum depth of a tree. A deeper tree must contain a cycle.
pub(super) const DEPTH_MAX: usize = 64;

const FLAG_BRANCH: u16 = 0x01;
const FLAG_LEAF: u16 = 0x02;
/// The flag of a meta page.
pub(super) const FLAG_META: u16 = 0x04;
/// The flag of a page that lists free pages.
pub(super) const FLAG_FREELIST: u16 = 0x10;
/// The flag of a leaf element whose value is a bucket.
pub(super) const ELEMENT_BUCKET: u32 = 1;

/// The number of a page: its position in the file, counted in pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct PageId(pub(super) u64);

impl PageId {
    /// The page number of an inline page, which is stored in its bucket's value.
    pub(super) const INLINE: Self = Self(0);

    /// The byte offset of the page in the file.
    pub(super) const fn offset(self, page_size: usize) -> u64 {
        self.0 * page_size as u64
    }
}

impl fmt::Display for PageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The kind of a B+tree page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// An inner page with separator keys and child page numbers.
    Branch,
    /// A page with keys and values.
    Leaf,
}

/// Damage found in a page.
#[derive(Debug)]
pub(super) struct Fault {
    /// The byte offset of the damage within the page.
    pub(super) at: usize,
    /// A description of the damage.
    pub(super) what: String,
}

impl Fault {
    fn new<T>(at: usize, what: impl Into<String>) -> Result<T, Self> {
        Err(Self { at, what: what.into() })
    }
}

/// The little-endian number in the four bytes at `at`.
#[inline]
pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut number = [0; 4];
    number.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(number)
}

/// The little-endian number in the eight bytes at `at`.
#[inline]
pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(number)
}

/// Compares keys bytewise, with fast paths that avoid `memcmp`: most keys differ in their first
/// eight bytes, and the revisions of one transaction differ in the next nine.
#[inline]
pub(super) fn compare(one: &[u8], other: &[u8]) -> Ordering {
    match (one.first_chunk(), other.first_chunk()) {
        (Some(first), Some(second)) if first != second => {
            u64::from_be_bytes(*first).cmp(&u64::from_be_bytes(*second))
        }
        (Some(_), Some(_)) => match (one[1..].try_into(), other[1..].try_into()) {
            (Ok(first), Ok(second)) => u128::from_be_bytes(first).cmp(&u128::from_be_bytes(second)),
            _ => one.cmp(other),
        },
        _ => one.cmp(other),
    }
}

/// The first 16 bytes of a page.
#[derive(Debug, Clone, Copy)]
pub(super) struct Header {
    pub(super) id: u64,
    pub(super) flags: u16,
    pub(super) count: u16,
    /// The number of following pages that continue this page.
    pub(super) overflow: u32,
}

impl Header {
    /// Reads a header. `bytes` must be at least [`HEADER`] bytes long.
    pub(super) fn read(bytes: &[u8]) -> Self {
        let low = u32_at(bytes, 8);
        Self {
            id: u64_at(bytes, 0),
            flags: (low & 0xffff) as u16,
            count: (low >> 16) as u16,
            overflow: u32_at(bytes, 12),
        }
    }

    pub(super) fn write(self, bytes: &mut [u8]) {
        bytes[..8].copy_from_slice(&self.id.to_le_bytes());
        bytes[8..10].copy_from_slice(&self.flags.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.count.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.overflow.to_le_bytes());
    }

    /// Validates the header of tree page `id` in a file of `high_water` pages, and returns the
    /// number of pages that it spans.
    pub(super) fn check(self, id: PageId, high_water: u64) -> Result<u64, Fault> {
        if self.id != id.0 {
            return Fault::new(0, format!("page {id} calls itself page {}", self.id));
        }
        if self.flags != FLAG_BRANCH && self.flags != FLAG_LEAF {
            let what = format!("page {id} is neither branch nor leaf (flags {:#x})", self.flags);
            return Fault::new(8, what);
        }
        let pages = u64::from(self.overflow) + 1;
        if id.0.saturating_add(pages) > high_water {
            let what = format!("page {id} spans {pages} pages, but the file has only {high_water}");
            return Fault::new(12, what);
        }
        Ok(pages)
    }
}

/// The elements of a page, borrowed.
#[derive(Clone, Copy)]
pub(super) struct Elements<'a> {
    bytes: &'a [u8],
    kind: Kind,
    count: usize,
}

impl<'a> Elements<'a> {
    /// Validates every element of the page in `bytes`. Child page numbers must lie in
    /// `FIRST..high_water`. The caller has validated the header.
    pub(super) fn parse(bytes: &'a [u8], high_water: u64) -> Result<Self, Fault> {
        let header = Header::read(bytes);
        let kind = if header.flags == FLAG_BRANCH { Kind::Branch } else { Kind::Leaf };
        let elements = Self { bytes, kind, count: usize::from(header.count) };
        let table = HEADER + elements.count * ELEMENT;
        if table > bytes.len() {
            return Fault::new(10, format!("{} elements do not fit the page", elements.count));
        }
        if kind == Kind::Branch && elements.count == 0 {
            return Fault::new(10, "a branch page has no children");
        }
        if elements.count == 0 && bytes[HEADER..].iter().any(|byte| *byte != 0) {
            return Fault::new(10, "a page with no elements contains data");
        }
        let mut previous: &[u8] = &[];
        let mut end = table as u64;
        for index in 0..elements.count {
            let at = HEADER + index * ELEMENT;
            end = elements.check(index, end, high_water)?;
            let key = elements.key(index);
            if compare(previous, key).is_ge() {
                return Fault::new(at, format!("the key of element {index} is out of order"));
            }
            previous = key;
        }
        Ok(elements)
    }

    /// Checks that an element's data starts at `begin`, directly after the previous element's data,
    /// and ends inside the page. Every bbolt writer uses this layout. Returns the data's end.
    fn check(&self, index: usize, begin: u64, high_water: u64) -> Result<u64, Fault> {
        let at = HEADER + index * ELEMENT;
        let (position, key, value) = match self.kind {
            Kind::Leaf => {
                if u32_at(self.bytes, at) > ELEMENT_BUCKET {
                    return Fault::new(at, format!("element {index} has unknown flags"));
                }
                (at + 4, u32_at(self.bytes, at + 8), u32_at(self.bytes, at + 12))
            }
            Kind::Branch => {
                let child = u64_at(self.bytes, at + 8);
                if !(FIRST..high_water).contains(&child) {
                    return Fault::new(
                        at + 8,
                        format!("element {index} points to invalid page {child}"),
                    );
                }
                (at, u32_at(self.bytes, at + 4), 0)
            }
        };
        let start = at as u64 + u64::from(u32_at(self.bytes, position));
        let end = start + u64::from(key) + u64::from(value);
        if key == 0 || start != begin || end > self.bytes.len() as u64 {
            return Fault::new(
                at,
                format!("the data of element {index} is not where it should be"),
            );
        }
        Ok(end)
    }

    #[inline]
    pub(super) const fn kind(&self) -> Kind {
        self.kind
    }

    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.count
    }

    /// The offsets of a row's key start, key end and value end.
    #[inline]
    fn row(&self, index: usize) -> (usize, usize, usize) {
        let at = HEADER + index * ELEMENT;
        let element = &self.bytes[at..at + ELEMENT];
        let start = at + u32_at(element, 4) as usize;
        let middle = start + u32_at(element, 8) as usize;
        (start, middle, middle + u32_at(element, 12) as usize)
    }

    #[inline]
    fn separator(&self, index: usize) -> (usize, usize) {
        let at = HEADER + index * ELEMENT;
        let element = &self.bytes[at..at + ELEMENT];
        let start = at + u32_at(element, 0) as usize;
        (start, start + u32_at(element, 4) as usize)
    }

    /// The key of an element. A search calls this for each comparison.
    #[inline(always)]
    pub(super) fn key(&self, index: usize) -> &'a [u8] {
        let (start, end) = match self.kind {
            Kind::Leaf => {
                let (start, middle, _) = self.row(index);
                (start, middle)
            }
            Kind::Branch => self.separator(index),
        };
        &self.bytes[start..end]
    }

    /// The value of a row.
    #[inline]
    pub(super) fn value(&self, index: usize) -> &'a [u8] {
        let (_, middle, end) = self.row(index);
        &self.bytes[middle..end]
    }

    /// The offset of a row's key within the page.
    pub(super) fn key_at(&self, index: usize) -> usize {
        self.row(index).0
    }

    /// The offset of a row's value within the page.
    pub(super) fn value_at(&self, index: usize) -> usize {
        self.row(index).1
    }

    /// Whether a row's value is a bucket.
    #[inline]
    pub(super) fn is_bucket(&self, index: usize) -> bool {
        u32_at(self.bytes, HEADER + index * ELEMENT) & ELEMENT_BUCKET != 0
    }

    /// The child page that a branch element points to.
    #[inline]
    pub(super) fn child(&self, index: usize) -> PageId {
        PageId(u64_at(self.bytes, HEADER + index * ELEMENT + 8))
    }

    /// The space that an element occupies in a page, including its key and value.
    pub(super) fn size(&self, index: usize) -> usize {
        match self.kind {
            Kind::Leaf => {
                let (start, _, end) = self.row(index);
                ELEMENT + end - start
            }
            Kind::Branch => {
                let (start, end) = self.separator(index);
                ELEMENT + end - start
            }
        }
    }

    /// The index of `key`, or `Err` with the index of the first greater key.
    #[inline]
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.search_between(0, self.count, key)
    }

    /// Like [`Self::search`], but first tries the element at `guess` and its neighbour. A wrong
    /// guess costs at most two extra comparisons.
    #[inline]
    pub(super) fn search_near(&self, guess: usize, key: &[u8]) -> Result<usize, usize> {
        let order = |at: usize| compare(self.key(at), key);
        if guess >= self.count {
            return self.search(key);
        }
        let (low, high) = match order(guess) {
            Ordering::Equal => return Ok(guess),
            Ordering::Less if guess + 1 == self.count => return Err(self.count),
            Ordering::Less => match order(guess + 1) {
                Ordering::Less => (guess + 2, self.count),
                Ordering::Equal => return Ok(guess + 1),
                Ordering::Greater => return Err(guess + 1),
            },
            Ordering::Greater if guess == 0 => return Err(0),
            Ordering::Greater => match order(guess - 1) {
                Ordering::Less => return Err(guess),
                Ordering::Equal => return Ok(guess - 1),
                Ordering::Greater => (0, guess - 1),
            },
        };
        self.search_between(low, high, key)
    }

    #[inline]
    fn search_between(&self, mut low: usize, mut high: usize, key: &[u8]) -> Result<usize, usize> {
        while low < high {
            let middle = usize::midpoint(low, high);
            match compare(self.key(middle), key) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// The index of the branch element whose subtree would hold `key`.
    #[inline]
    pub(super) fn child_for(&self, key: &[u8]) -> usize {
        child_at(self.search(key))
    }
}

/// Converts the result of a key search in a branch to the index of the child to descend into.
#[inline]
pub(super) fn child_at(searched: Result<usize, usize>) -> usize {
    searched.unwrap_or_else(|after| after.saturating_sub(1))
}

/// A validated B+tree page. Clones share the bytes.
#[derive(Clone)]
pub(super) struct Page {
    bytes: Bytes,
    kind: Kind,
    count: usize,
}

impl fmt::Debug for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "page {}", self.id())
    }
}

impl Page {
    /// Validates the elements of a page. The caller has validated the header.
    pub(super) fn parse(bytes: Bytes, high_water: u64) -> Result<Self, Fault> {
        let elements = Elements::parse(&bytes, high_water)?;
        let (kind, count) = (elements.kind, elements.count);
        Ok(Self { bytes, kind, count })
    }

    /// Validates the inline page in a bucket's value.
    pub(super) fn parse_inline(bytes: Bytes, high_water: u64) -> Result<Self, Fault> {
        if bytes.len() < HEADER {
            return Fault::new(0, "an inline bucket is truncated");
        }
        let header = Header::read(&bytes);
        if header.flags != FLAG_LEAF || header.overflow != 0 {
            return Fault::new(
                8,
                format!("an inline bucket has invalid flags {:#x}", header.flags),
            );
        }
        Self::parse(bytes, high_water)
    }

    /// An empty leaf without a page number.
    pub(super) const fn empty() -> Self {
        const BYTES: [u8; HEADER] = [0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0];
        Self { bytes: Bytes::from_static(&BYTES), kind: Kind::Leaf, count: 0 }
    }

    /// Copies the page under a new number, replacing the listed child pointers of a branch.
    pub(super) fn moved(&self, id: PageId, children: &[(usize, PageId)]) -> Self {
        assert!(children.is_empty() || self.kind == Kind::Branch, "leaves have no children");
        let mut bytes = self.bytes.to_vec();
        bytes[..8].copy_from_slice(&id.0.to_le_bytes());
        for (index, child) in children {
            bytes[HEADER + index * ELEMENT + 8..][..8].copy_from_slice(&child.0.to_le_bytes());
        }
        Self { bytes: Bytes::from(bytes), ..*self }
    }

    #[inline]
    pub(super) fn elements(&self) -> Elements<'_> {
        Elements { bytes: &self.bytes, kind: self.kind, count: self.count }
    }

    #[inline]
    pub(super) const fn is_leaf(&self) -> bool {
        matches!(self.kind, Kind::Leaf)
    }

    /// The number of elements.
    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.count
    }

    /// The page number, or 0 for an inline page.
    #[inline]
    pub(super) fn id(&self) -> PageId {
        PageId(u64_at(&self.bytes, 0))
    }

    /// The bytes of the page, including its overflow pages.
    #[inline]
    pub(super) const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// An element's key, sharing the page's bytes.
    #[inline]
    pub(super) fn key(&self, index: usize) -> Bytes {
        self.bytes.slice_ref(self.elements().key(index))
    }

    /// A row's value, sharing the page's bytes.
    #[inline]
    pub(super) fn value(&self, index: usize) -> Bytes {
        let (_, middle, end) = self.elements().row(index);
        self.bytes.slice(middle..end)
    }

    /// A row, sharing the page's bytes.
    #[inline]
    pub(super) fn row(&self, index: usize) -> (Bytes, Bytes) {
        let (start, middle, end) = self.elements().row(index);
        (self.bytes.slice(start..middle), self.bytes.slice(middle..end))
    }

    /// The child page that a branch element points to.
    #[inline]
    pub(super) fn child(&self, index: usize) -> PageId {
        self.elements().child(index)
    }
}

/// Builds a page by appending elements in key order.
pub(super) struct Builder {
    bytes: Vec<u8>,
    kind: Kind,
    count: usize,
    capacity: usize,
    /// The length of the finished page.
    len: usize,
}

impl Builder {
    /// Starts a page for `count` elements that spans `pages` pages of `page_size` bytes.
    pub(super) fn new(
        id: PageId,
        kind: Kind,
        count: usize,
        pages: usize,
        page_size: usize,
    ) -> Self {
        // Keys and values are appended, so that their space is not zeroed first.
        let len = pages * page_size;
        let mut bytes = Vec::with_capacity(len);
        bytes.resize(HEADER + count * ELEMENT, 0);
        let flags = if kind == Kind::Branch { FLAG_BRANCH } else { FLAG_LEAF };
        let count_field = u16::try_from(count).unwrap_or(u16::MAX);
        assert!(count < usize::from(u16::MAX), "{count} elements are too many for one page");
        let overflow = u32::try_from(pages - 1).unwrap_or(u32::MAX);
        Header { id: id.0, flags, count: count_field, overflow }.write(&mut bytes);
        Self { bytes, kind, count: 0, capacity: count, len }
    }

    fn element(&mut self) -> (usize, u32) {
        assert!(self.count < self.capacity, "more elements than the page was made for");
        let at = HEADER + self.count * ELEMENT;
        self.count += 1;
        (at, u32::try_from(self.bytes.len() - at).unwrap_or(u32::MAX))
    }

    /// Adds a row. The lengths were validated with the batch or page that the row comes from.
    pub(super) fn row(&mut self, flags: u32, key: &[u8], value: &[u8]) {
        assert!(self.kind == Kind::Leaf, "rows belong on leaves");
        let (at, position) = self.element();
        let element = &mut self.bytes[at..at + ELEMENT];
        element[..4].copy_from_slice(&flags.to_le_bytes());
        element[4..8].copy_from_slice(&position.to_le_bytes());
        element[8..12].copy_from_slice(&(key.len() as u32).to_le_bytes());
        element[12..].copy_from_slice(&(value.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
    }

    /// Adds a separator key and its child page to a branch.
    pub(super) fn child(&mut self, key: &[u8], child: PageId) {
        assert!(self.kind == Kind::Branch, "children belong on branches");
        let (at, position) = self.element();
        let element = &mut self.bytes[at..at + ELEMENT];
        element[..4].copy_from_slice(&position.to_le_bytes());
        element[4..8].copy_from_slice(&(key.len() as u32).to_le_bytes());
        element[8..].copy_from_slice(&child.0.to_le_bytes());
        self.bytes.extend_from_slice(key);
    }

    pub(super) fn finish(mut self) -> Page {
        assert!(self.count == self.capacity, "fewer elements than the page was made for");
        assert!(self.bytes.len() <= self.len, "more bytes than the page was made for");
        self.bytes.resize(self.len, 0);
        Page { bytes: self.bytes.into(), kind: self.kind, count: self.count }
    }
}

/// Parses the page numbers in a freelist page, whose count is in the header or in the first word.
pub(super) fn parse_freelist(bytes: &[u8]) -> Result<Vec<PageId>, Fault> {
    let header = Header::read(bytes);
    let (start, count) = if header.count == u16::MAX {
        (HEADER + 8, u64_at(bytes, HEADER))
    } else {
        (HEADER, u64::from(header.count))
    };
    let room = (bytes.len() - start) as u64 / 8;
    if count > room {
        return Fault::new(10, format!("the freelist is too short for its {count} entries"));
    }
    let end = start + count as usize * 8;
    Ok(bytes[start..end]
        .as_chunks::<8>()
        .0
        .iter()
        .map(|number| PageId(u64_at(number, 0)))
        .collect())
}

#[cfg(test)]
mod tests;
