//! The `quorate backup` commands: list, restore, inspect and verify a continuous backup.
