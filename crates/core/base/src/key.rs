//! Key ranges as they appear in requests.

/// Returns the `range_end` that selects all keys with this prefix, which is the smallest key
/// greater than all of them. If no such key exists, returns `[0]`, which etcd reads as "no upper
/// bound".
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_next_key() {
        assert_eq!(prefix_end(b"/members"), b"/membert");
        assert_eq!(prefix_end(b"a\xff\xff"), b"b");
        assert_eq!((prefix_end(b"\xff"), prefix_end(b"")), (vec![0], vec![0]));
    }
}
