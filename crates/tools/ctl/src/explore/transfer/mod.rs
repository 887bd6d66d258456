//! `export` and `import`: copy the keys with a prefix through a file.

mod export;
mod format;
mod import;
mod lines;

pub(crate) use export::EXPORT;
pub(crate) use import::IMPORT;
