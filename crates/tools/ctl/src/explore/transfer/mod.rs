//! `export`, and the commands that read a source for a [plan](crate::plan): `import` and `undo`.

mod directory;
mod export;
mod format;
mod import;
mod lines;
mod undo;

pub(crate) use export::EXPORT;
pub(crate) use import::IMPORT;
pub(crate) use undo::UNDO;
