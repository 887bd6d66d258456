//! A run holds the merged elements of adjacent pages until they are split into new pages.
//!
//! ```text
//! old pages + changes --merge--> run of elements --plan--> page, page, page
//! ```
//!
//! *Invariants* of a plan, which splits a run into parts.
//! 1. Every part fits in one page, or gets overflow pages if its elements are too large.
//! 2. Every part of a branch has at least two children. bbolt asserts this when it rebalances.
//! 3. A run that grew at the end of its tree fills every part but the last, so that rows inserted
//!    in key order fill their pages. Any other run is split evenly to leave room for inserts.

use bytes::Bytes;

use super::page::{Builder, ELEMENT, ELEMENT_BUCKET, Elements, HEADER, Kind, Page, PageId};

/// One change to a tree.
pub(super) struct Op<'a> {
    pub(super) key: &'a Bytes,
    pub(super) change: Change<'a>,
}

/// The kind of change to a key.
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    /// Writes a row.
    Put(&'a [u8]),
    /// Deletes a row.
    Delete,
    /// Writes a bucket: root page, sequence, and the page itself when it is inline.
    Bucket(&'a [u8]),
    /// Removes a bucket whose pages have already been freed.
    DropBucket,
}

impl Change<'_> {
    /// The size of the value that the change writes.
    fn len(&self) -> usize {
        match self {
            Self::Put(value) | Self::Bucket(value) => value.len(),
            Self::Delete | Self::DropBucket => 0,
        }
    }
}

/// A parent's reference to a page that this commit wrote or reused: its first key and number.
#[derive(Debug, Clone)]
pub(super) struct Child {
    pub(super) key: Bytes,
    pub(super) id: PageId,
}

#[derive(Debug, Clone, Copy)]
enum From {
    /// An unchanged element of one of the run's source pages.
    Old { source: u32, index: u32 },
    /// A change, identified by its index in the tree's list of changes.
    Op(u32),
    /// A child page of this commit, identified by its index in `children`.
    Child(u32),
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    from: From,
    /// The space that the element needs in a page. Fits in `u32` because a value is shorter than
    /// 2^31 bytes and a key is at most 2^15 bytes.
    size: u32,
}

/// A sorted sequence of elements from one level of a tree.
#[derive(Debug)]
pub(super) struct Run {
    kind: Kind,
    /// The existing pages that unchanged elements are copied from.
    sources: Vec<Page>,
    children: Vec<Child>,
    entries: Vec<Entry>,
    /// The sum of the entries' sizes.
    bytes: usize,
    /// Whether elements were removed, so that the resulting pages may be underfull.
    pub(super) shrunk: bool,
    /// Whether the last element is new and is also the last element of the tree.
    pub(super) append: bool,
    /// Set only in a branch run without elements: its sole future child, which has too few children
    /// to become a page and has no sibling to merge with.
    pub(super) below: Option<Box<Run>>,
}

impl Run {
    pub(super) const fn new(kind: Kind) -> Self {
        Self {
            kind,
            sources: Vec::new(),
            children: Vec::new(),
            entries: Vec::new(),
            bytes: 0,
            shrunk: false,
            append: false,
            below: None,
        }
    }

    pub(super) const fn kind(&self) -> Kind {
        self.kind
    }

    pub(super) const fn len(&self) -> usize {
        self.entries.len()
    }

    /// The total size of the elements.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    fn push(&mut self, from: From, size: usize) {
        self.bytes += size;
        self.entries.push(Entry { from, size: u32::try_from(size).unwrap_or(u32::MAX) });
    }

    /// Registers a page to copy elements from, and returns its index for [`Self::keep`].
    pub(super) fn source(&mut self, page: Page) -> u32 {
        self.sources.push(page);
        (self.sources.len() - 1) as u32
    }

    /// Appends unchanged elements of a registered source page.
    pub(super) fn keep(
        &mut self,
        source: u32,
        elements: Elements<'_>,
        range: std::ops::Range<usize>,
    ) {
        self.entries.reserve(range.len());
        for index in range {
            self.push(From::Old { source, index: index as u32 }, elements.size(index));
        }
    }

    /// Appends the row or bucket that a change writes.
    pub(super) fn write(&mut self, index: usize, op: &Op<'_>) {
        self.push(From::Op(index as u32), ELEMENT + op.key.len() + op.change.len());
    }

    /// Appends a reference to a child page.
    pub(super) fn child(&mut self, child: Child) {
        let size = ELEMENT + child.key.len();
        self.children.push(child);
        self.push(From::Child((self.children.len() - 1) as u32), size);
    }

    /// Removes the last child and returns its page number.
    pub(super) fn pop_child(&mut self) -> Option<PageId> {
        let entry = self.entries.pop()?;
        self.bytes -= entry.size as usize;
        self.child_of(entry)
    }

    /// Removes the first child and returns its page number.
    pub(super) fn pop_first_child(&mut self) -> Option<PageId> {
        if self.entries.is_empty() {
            return None;
        }
        let entry = self.entries.remove(0);
        self.bytes -= entry.size as usize;
        self.child_of(entry)
    }

    /// The child page, if the run has exactly one.
    pub(super) fn only_child(&self) -> Option<PageId> {
        match self.entries[..] {
            [entry] => self.child_of(entry),
            _ => None,
        }
    }

    fn child_of(&self, entry: Entry) -> Option<PageId> {
        match (self.kind, entry.from) {
            (Kind::Branch, From::Old { source, index }) => {
                Some(self.sources[source as usize].child(index as usize))
            }
            (Kind::Branch, From::Child(at)) => Some(self.children[at as usize].id),
            _ => None,
        }
    }

    /// Appends all elements of `after`.
    pub(super) fn join(&mut self, after: Self) {
        assert!(self.kind == after.kind, "cannot join a leaf run with a branch run");
        let (sources, children) = (self.sources.len() as u32, self.children.len() as u32);
        self.sources.extend(after.sources);
        self.children.extend(after.children);
        self.entries.extend(after.entries.into_iter().map(|entry| {
            let from = match entry.from {
                From::Old { source, index } => From::Old { source: source + sources, index },
                From::Child(at) => From::Child(at + children),
                From::Op(at) => From::Op(at),
            };
            Entry { from, ..entry }
        }));
        self.bytes += after.bytes;
        self.shrunk |= after.shrunk;
        self.append = after.append;
    }

    /// Whether the run is underfull and should be merged with a sibling.
    pub(super) fn is_underfull(&self, page_size: usize) -> bool {
        let empty = self.shrunk && HEADER + self.bytes < page_size / 4;
        self.below.is_some() || (self.len() > 0 && (self.lacks_children() || empty))
    }

    /// Whether the run is a branch with fewer than two children, which is not a valid page.
    pub(super) fn lacks_children(&self) -> bool {
        self.kind == Kind::Branch && self.len() < 2
    }

    /// Splits the run into page-sized parts and returns the end index of each part.
    pub(super) fn plan(&self, page_size: usize) -> Vec<usize> {
        if self.entries.is_empty() {
            return Vec::new();
        }
        let full = self.pack(page_size, usize::MAX);
        if self.append || full.len() == 1 {
            return full;
        }
        self.pack(page_size, self.bytes / full.len())
    }

    /// Ends a part when the next element does not fit or the part has reached `target` bytes.
    fn pack(&self, page_size: usize, target: usize) -> Vec<usize> {
        let least = if self.kind == Kind::Branch { 2 } else { 1 };
        let (mut ends, mut start, mut bytes) = (Vec::new(), 0, 0);
        for (index, entry) in self.entries.iter().enumerate() {
            let size = entry.size as usize;
            let enough = index - start >= least;
            let full = bytes >= target || !fits(HEADER + bytes, size, page_size);
            if enough && (full || index - start >= COUNT_MAX) {
                ends.push(index);
                start = index;
                bytes = 0;
            }
            bytes += size;
        }
        let count = self.entries.len();
        if count - start < least
            && let Some(last) = ends.last_mut()
        {
            // A lone last child borrows a child from the previous part, or merges with that part.
            *last -= 1;
            let before = ends.iter().rev().nth(1).copied().unwrap_or(0);
            if ends.last().is_some_and(|last| last - before < least) {
                ends.pop();
            }
        }
        ends.push(count);
        ends
    }

    /// The number of pages that a part of the run needs.
    pub(super) fn pages(&self, part: std::ops::Range<usize>, page_size: usize) -> usize {
        let bytes: usize = self.entries[part].iter().map(|entry| entry.size as usize).sum();
        (HEADER + bytes).div_ceil(page_size)
    }

    /// Whether the run can be stored as an inline bucket: it has only rows, no nested buckets, and
    /// takes at most `max` bytes.
    pub(super) fn is_inline(&self, ops: &[Op<'_>], max: usize) -> bool {
        if self.kind != Kind::Leaf || HEADER + self.bytes > max {
            return false;
        }
        let mut has_buckets = false;
        self.rows(0..self.len(), ops, |flags, _, _| has_buckets |= flags == ELEMENT_BUCKET);
        !has_buckets
    }

    /// Builds the page of an inline bucket from the run.
    pub(super) fn inline(&self, ops: &[Op<'_>]) -> Page {
        let bytes = HEADER + self.bytes;
        let mut page = Builder::new(PageId::INLINE, Kind::Leaf, self.len(), 1, bytes);
        self.rows(0..self.len(), ops, |flags, key, value| page.row(flags, key, value));
        page.finish()
    }

    /// Calls `f` with the flags, key and value of each row in `part`, in order.
    pub(super) fn rows(
        &self,
        part: std::ops::Range<usize>,
        ops: &[Op<'_>],
        mut f: impl FnMut(u32, &[u8], &[u8]),
    ) {
        for entry in &self.entries[part] {
            match entry.from {
                From::Old { source, index } => {
                    let elements = self.sources[source as usize].elements();
                    let index = index as usize;
                    let flags = if elements.is_bucket(index) { ELEMENT_BUCKET } else { 0 };
                    f(flags, elements.key(index), elements.value(index));
                }
                From::Op(at) => match &ops[at as usize] {
                    Op { key, change: Change::Put(value) } => f(0, key, value),
                    Op { key, change: Change::Bucket(value) } => f(ELEMENT_BUCKET, key, value),
                    Op { change: Change::Delete | Change::DropBucket, .. } => {
                        unreachable!("a delete writes nothing")
                    }
                },
                From::Child(_) => unreachable!("leaves have no children"),
            }
        }
    }

    /// Calls `f` with the separator key and page number of each child in `part`, in order.
    pub(super) fn branches(&self, part: std::ops::Range<usize>, mut f: impl FnMut(&[u8], PageId)) {
        for entry in &self.entries[part] {
            match entry.from {
                From::Old { source, index } => {
                    let elements = self.sources[source as usize].elements();
                    f(elements.key(index as usize), elements.child(index as usize));
                }
                From::Child(at) => {
                    let child = &self.children[at as usize];
                    f(&child.key, child.id);
                }
                From::Op(_) => unreachable!("branches have no rows"),
            }
        }
    }
}

/// The most elements per page. The header's count has 16 bits, and bbolt rejects 0xFFFF.
const COUNT_MAX: usize = 0xFFFE;
/// Rows larger than half a page are grouped into multi-page nodes of up to this size, so that
/// little of the last page is wasted.
const LARGE_BYTES: usize = 16 << 10;

/// Whether an element of `size` bytes may be added to a page with `used` bytes, header included.
fn fits(used: usize, size: usize, page_size: usize) -> bool {
    if used + size <= page_size {
        return true;
    }
    let wasteful = used <= page_size / 2 || used > page_size;
    wasteful && used + size <= LARGE_BYTES.max(page_size)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(kind: Kind, append: bool, sizes: &[usize], parts: &[usize]) {
        let mut run = Run::new(kind);
        run.append = append;
        for (index, size) in sizes.iter().enumerate() {
            run.push(From::Op(index as u32), *size);
        }
        let mut start = 0;
        let counts: Vec<usize> = run
            .plan(4096)
            .into_iter()
            .map(|end| end - std::mem::replace(&mut start, end))
            .collect();
        assert_eq!(counts, parts, "{kind:?} append={append} {sizes:?}");
    }

    #[test]
    fn appends_fill_pages_and_inserts_halve_them() {
        check(Kind::Leaf, true, &[290; 30], &[14, 14, 2]);
        check(Kind::Leaf, false, &[290; 15], &[8, 7]);
        check(Kind::Leaf, false, &[290; 30], &[10, 10, 10]);
        check(Kind::Leaf, false, &[], &[]);
    }

    #[test]
    fn large_rows_share_pages() {
        check(Kind::Leaf, true, &[5000; 7], &[3, 3, 1]);
        check(Kind::Leaf, true, &[100, 1_500_000, 100], &[1, 1, 1]);
        check(Kind::Leaf, true, &[100, 5000, 100, 100], &[4]);
    }

    #[test]
    fn a_branch_has_two_children_at_least() {
        check(Kind::Branch, true, &[40; 103], &[101, 2]);
        check(Kind::Branch, true, &[3000; 3], &[3]);
        check(Kind::Branch, true, &[3000; 4], &[4]);
        check(Kind::Branch, true, &[33_000; 5], &[2, 3]);
        check(Kind::Branch, false, &[40; 103], &[52, 51]);
    }
}
