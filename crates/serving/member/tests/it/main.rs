//! Tests of the public interface.

mod member;
mod stall;
