//! Archives complete data directories in one small file. Blocks are deduplicated, because log
//! segments are mostly zeros and the directories are similar.
//!
//! ```text
//!  gzip( {"PATH": {"length": BYTES, "blocks": [NUMBER, ..]}, ..} \n block 1, block 2, .. )
//! ```
//!
//! Block 0 is all zeros and is not stored. Zero blocks at the end of a file are not listed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::Path;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

const BLOCK_BYTES: usize = 512;

/// Writes all files below `root` to `pack`.
pub(super) fn archive(root: &Path, pack: &Path) {
    let mut numbers = BTreeMap::from([(vec![0; BLOCK_BYTES], 0)]);
    let mut blocks = Vec::new();
    let mut files = serde_json::Map::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
                continue;
            }
            let mut bytes = fs::read(&path).unwrap();
            let length = bytes.len();
            bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
            bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
            let number = |block: &[u8]| {
                let next = numbers.len();
                *numbers.entry(block.to_vec()).or_insert_with(|| {
                    blocks.extend_from_slice(block);
                    next
                })
            };
            let numbers: Vec<usize> = bytes.chunks(BLOCK_BYTES).map(number).collect();
            let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
            files.insert(name, json!({ "length": length, "blocks": numbers }));
        }
    }
    let mut out = GzEncoder::new(File::create(pack).unwrap(), Compression::best());
    writeln!(out, "{}", Value::Object(files)).unwrap();
    out.write_all(&blocks).unwrap();
    out.finish().unwrap();
}

/// Extracts the files of `pack` into `root`.
pub(super) fn restore(pack: &Path, root: &Path) {
    let mut bytes = Vec::new();
    GzDecoder::new(File::open(pack).unwrap()).read_to_end(&mut bytes).unwrap();
    let end = bytes.iter().position(|byte| *byte == b'\n').unwrap();
    let files: Value = serde_json::from_slice(&bytes[..end]).unwrap();
    let zeros = [0; BLOCK_BYTES];
    let blocks: Vec<&[u8]> =
        std::iter::once(&zeros[..]).chain(bytes[end + 1..].chunks(BLOCK_BYTES)).collect();
    for (name, file) in files.as_object().unwrap() {
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let numbers = file["blocks"].as_array().unwrap().iter();
        let content = numbers.flat_map(|number| blocks[number.as_u64().unwrap() as usize]);
        fs::write(&path, content.copied().collect::<Vec<u8>>()).unwrap();
        let length = file["length"].as_u64().unwrap();
        File::options().write(true).open(&path).unwrap().set_len(length).unwrap();
    }
}
