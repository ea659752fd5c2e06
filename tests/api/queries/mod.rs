//! The summary, tables, search and grouped topology, and the filters of events and the audit log.

mod fleet;
mod history;
mod problems;
mod reads;
