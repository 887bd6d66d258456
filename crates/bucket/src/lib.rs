//! Stores the objects of a backup in S3, Google Cloud Storage, Azure or a directory.
