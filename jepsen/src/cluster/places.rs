//! Where managers and runners leave anything on a disk.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::{Cluster, Engine};
use crate::canary::{SearchedPath, Source};
use crate::disk::Volume;

impl Cluster {
    /// The log files of managers and runners, with their owners.
    pub fn logs(&self) -> Vec<(String, PathBuf)> {
        let nodes = self.nodes.iter();
        let nodes = nodes.map(|node| (format!("node {}", node.number), node.log()));
        let runners = self.runners.iter();
        let runners = runners.map(|runner| (runner.name.clone(), runner.log()));
        let docked = self.engine.iter().flat_map(Engine::logs);
        nodes.chain(runners).chain(docked).collect()
    }

    /// The files and directories in which no secret may stand in the clear.
    pub fn places(&self) -> Vec<SearchedPath> {
        let logs = self.logs().into_iter().map(|(_, log)| (Source::Logs, log));
        let managers = self.nodes.iter().flat_map(|node| {
            let snapshots = node.data().join("manager").join("snapshots");
            [(Source::Data, node.data()), (Source::Snapshots, snapshots)]
        });
        let runners = self.runners.iter();
        let runners = runners.map(|runner| (Source::Runners, runner.dir().to_owned()));
        let all = logs.chain(managers).chain(runners);
        all.map(|(source, path)| SearchedPath { source, path }).collect()
    }

    /// The contents of the disks are needed only to investigate a failed run.
    pub fn clean_up(&self, passed: bool) {
        if passed {
            self.runners
                .iter()
                .filter_map(|runner| runner.volume.as_ref())
                .for_each(Volume::discard);
        }
        for node in &self.nodes {
            let (data, kept) = (
                node.data(),
                self.dir.join(format!("node-{}/data-at-the-end", node.number)),
            );
            let done = if passed {
                node.wipe()
            } else {
                copy_all(&data, &kept)
            };
            if let Err(error) = done {
                eprintln!("the data of node {}: {error:#}", node.number);
            }
        }
    }
}

fn copy_all(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_all(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
