//! Builds the bundles and the spec of one deploy.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use quorate_archive::{Attributes, Packer, compress};
use quorate_model::{AgentSpec, Blob, MAX_BUNDLE_BYTES, digest};
use serde_json::json;

use crate::checker::bundles::Release;
use crate::stateful::{fingerprint, noise};

/// The agent's command. It is in the code bundle, and runs its arguments.
const SCRIPT: &str = "run";

/// Consecutive editions share their dependencies, so that clients upload the same bundle at once.
const EDITIONS_PER_DEPENDENCIES: u64 = 4;

/// The sizes of the data files, in words of 8 bytes.
const CODE_WORDS: u64 = 500;
const DEPENDENCY_WORDS: u64 = 160_000;

/// A deploy that is ready to be sent.
pub struct Prepared {
    pub release: Release,
    pub spec: AgentSpec,
    /// The archives of the code and the dependencies. They are deleted when this is dropped.
    pub archives: [(PathBuf, Blob); 2],
}

impl Drop for Prepared {
    fn drop(&mut self) {
        for (path, _) in &self.archives {
            let _ = fs::remove_file(path);
        }
    }
}

/// The edition in a spec that [`prepare`] made.
pub fn edition_of(spec: &AgentSpec) -> Option<u64> {
    spec.args.last()?.parse().ok()
}

fn pack(files: &BTreeMap<String, Vec<u8>>, to: PathBuf) -> Result<(PathBuf, Blob)> {
    let mut packer = Packer::new(compress(Vec::new())?, MAX_BUNDLE_BYTES);
    for (name, content) in files {
        let attributes = Attributes::of_bundle(name == SCRIPT);
        packer.file(
            name.as_ref(),
            attributes,
            content.len() as u64,
            content.as_slice(),
        )?;
    }
    let archive = packer.finish()?.finish()?;
    fs::write(&to, &archive)?;
    Ok((to, digest::of(archive.as_slice())?))
}

/// Writes an edition's archives next to `evidence`. `program` is the harness. Blocks.
pub fn prepare(program: &Path, evidence: &Path, agent: &str, edition: u64) -> Result<Prepared> {
    let data = |name: String, words| (name.clone(), noise(&name, 0..words));
    let code = BTreeMap::from([
        (SCRIPT.to_owned(), b"#!/bin/sh\nexec \"$@\"\n".to_vec()),
        data(format!("code-{edition}"), CODE_WORDS),
    ]);
    let library = format!("library-{}", edition / EDITIONS_PER_DEPENDENCIES);
    let dependencies = BTreeMap::from([data(library, DEPENDENCY_WORDS)]);
    let archives = [
        pack(&code, evidence.with_file_name(format!("{edition}.code")))?,
        pack(
            &dependencies,
            evidence.with_file_name(format!("{edition}.dependencies")),
        )?,
    ];
    let bundles = archives.each_ref().map(|(_, blob)| blob.id.to_string());
    let spec = serde_json::from_value(json!({
        "name": agent,
        "command": format!("./{SCRIPT}"),
        "args": [program, "stateful", evidence, edition.to_string()],
        "bundles": {"code": bundles[0], "dependencies": bundles[1]},
        "checkpoint": {"directory": true, "every_seconds": 1}, "files": {"keep": false},
        "update": {"settle_seconds": 0},
    }))?;
    let release = Release {
        edition,
        files: [&code, &dependencies].map(fingerprint),
        bundles,
    };
    Ok(Prepared {
        release,
        spec,
        archives,
    })
}
