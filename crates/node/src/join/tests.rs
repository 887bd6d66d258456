//! Tests of the decisions of an empty member.
