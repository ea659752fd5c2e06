//! Lost and damaged blobs.
