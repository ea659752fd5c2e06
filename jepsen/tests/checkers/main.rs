//! The judges, judged: each accepts what is right, and refuses each single fault that is planted in it.

mod alarms;
mod availability;
mod bank;
mod brute;
mod bundles;
mod containers;
mod files;
mod jobs;
mod lists;
mod losses;
mod messages;
mod planted;
mod registry;
mod rollouts;
mod script;
mod simulated;
mod slow;
mod sync;
mod times;
