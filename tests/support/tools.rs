//! Checks for what the tests outside the default tier need. A test fails if something is missing; it never returns early.

use std::path::{Path, PathBuf};

use nix::unistd::Uid;

/// The path of a file that `make tools` installs, given relative to `target/`.
pub fn installed(path: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target").join(path);
    assert!(path.exists(), "{} is missing: run `make tools`", path.display());
    path
}

/// The stripped static binary, which tests copy into containers.
pub fn static_binary() -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/static/quorate");
    assert!(path.exists(), "{} is missing: run `make static`", path.display());
    path
}

pub fn require_docker() {
    if let Some(why) = quorate::dev::docker::missing() {
        panic!("this test needs a Docker Engine: {why}");
    }
}

/// Removes the tags that a killed cluster has left on the images whose names start with `prefix`.
pub fn release_images(prefix: &str) {
    use quorate::dev::docker::docker;
    let pattern = format!("kept.invalid/{}*", prefix.replace([':', '_', '.', '/'], "-"));
    let listed = docker(&["images", "--format", "{{.Repository}}:{{.Tag}}", &pattern]);
    for tag in listed.unwrap_or_default().lines() {
        let _ = docker(&["rmi", "--force", tag]);
    }
}

pub fn require_root() {
    assert!(Uid::effective().is_root(), "this test must run as root");
}
