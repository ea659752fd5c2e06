//! Detects the container's architecture and C library, which decide whether native code can run in it.
//!
//! The runner is static and the container may have no `ldd`, so the version is read from the library's file.

use std::{
    collections::BTreeMap,
    env::consts::ARCH,
    fs::File,
    io::{BufRead, BufReader, Read},
    path::Path,
};

/// How much of a library is searched for its version, in bytes.
const MAX_SEARCHED: u64 = 16 << 20;

/// The value of `HostInfo::platform`. Blocks.
///
/// If both libraries are installed, glibc is the one that the distribution's programs use. Alpine's glibc compatibility layer has
/// no version banner, so it is not taken for glibc.
pub(super) fn detect(root: &Path) -> BTreeMap<String, String> {
    let multiarch = format!("lib/{ARCH}-linux-gnu");
    let dirs = [&multiarch, "lib64", "lib"];
    let mut files = dirs
        .iter()
        .flat_map(|dir| [root.join(dir), root.join("usr").join(dir)]);
    let glibc = files.find_map(|dir| search(&dir.join("libc.so.6"), glibc_version));
    let libc = glibc.map(|version| ("glibc".to_owned(), version)).or_else(|| {
        let loader = root.join(format!("lib/ld-musl-{ARCH}.so.1"));
        let version = || search(&loader, musl_version).unwrap_or_default();
        loader.exists().then(|| ("musl".to_owned(), version()))
    });
    libc.into_iter()
        .chain([("arch".to_owned(), ARCH.to_owned())])
        .collect()
}

/// The first version that `version` finds in one of the file's C strings.
fn search(path: &Path, version: fn(&str) -> Option<&str>) -> Option<String> {
    let mut file = BufReader::new(File::open(path).ok()?.take(MAX_SEARCHED));
    let mut bytes = Vec::new();
    while file.read_until(0, &mut bytes).ok()? > 0 {
        if let Some(found) = str::from_utf8(&bytes[..bytes.len() - 1]).ok().and_then(version) {
            return Some(found.to_owned());
        }
        bytes.clear();
    }
    None
}

/// `2.36` of `GNU C Library (Debian GLIBC 2.36-9) stable release version 2.36.`
fn glibc_version(text: &str) -> Option<&str> {
    let (_, rest) = text
        .split_once("GNU C Library")?
        .1
        .split_once(" release version ")?;
    let version = rest.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
    Some(version.trim_end_matches('.'))
}

/// musl stores its version as a string of its own, such as `1.2.5`.
fn musl_version(text: &str) -> Option<&str> {
    let (minor, patch) = text.strip_prefix("1.")?.split_once('.')?;
    (minor.parse::<u8>().is_ok() && patch.parse::<u8>().is_ok()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::containers::host_info::tests::root;

    #[test]
    fn the_c_library_is_read_from_its_file() {
        let libc = |files: &[(&str, &str)]| {
            let mut found = detect(root(files).path());
            assert_eq!(found.remove("arch").as_deref(), Some(ARCH));
            found
                .iter()
                .map(|(name, version)| format!("{name} {version}"))
                .collect::<Vec<_>>()
        };
        let loader = format!("lib/ld-musl-{ARCH}.so.1");
        let musl = (loader.as_str(), "ELF\x00127.0.0.1\x001.2.5\0");
        let banner = "ELF\0GNU C Library (GNU libc) stable release version 2.34.\nCopyright\0";
        assert_eq!(libc(&[("usr/lib64/libc.so.6", banner), musl]), ["glibc 2.34"]);
        assert_eq!(libc(&[("lib/libc.so.6", "gcompat\0"), musl]), ["musl 1.2.5"]);
        assert!(libc(&[]).is_empty());
    }
}
