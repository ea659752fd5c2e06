//! Tests of containers and their runners.

mod impostors;
mod incarnations;
mod records;
mod sessions;
