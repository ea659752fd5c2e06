//! Rebuilds an optimised binary when a file is added to `dashboard/`.
//!
//! The compiler tracks only the files that it has already embedded. Debug builds read the folder at run time, and the simulation
//! has no dashboard.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if is_release && env::var_os("CARGO_FEATURE_PROGRAM").is_some() {
        println!("cargo::rerun-if-changed=dashboard");
    }
}
