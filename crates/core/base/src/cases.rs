//! Chooses how many cases the tests and the simulator run.

/// Returns `quick` in an unoptimized build, such as that of `cargo test`, and `thorough` otherwise.
pub const fn quick_or<T: Copy>(quick: T, thorough: T) -> T {
    if cfg!(debug_assertions) { quick } else { thorough }
}

/// Returns the number of random cases to run: `few` in a plain `cargo test`, and `all` in an
/// optimized build or with `FUZZ_ALL=1`, which `cargo xtask prove fuzz` sets.
pub fn few_or<T>(few: T, all: T) -> T {
    if cfg!(debug_assertions) && std::env::var_os("FUZZ_ALL").is_none() { few } else { all }
}
