//! Rebuilds an optimised binary when a file is added to `src/dashboard/`.
//!
//! The compiler tracks only the files that it has already embedded. Debug builds read the folder at run time.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_none() {
        println!("cargo::rerun-if-changed=../dashboard");
    }
}
