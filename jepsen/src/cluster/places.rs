//! Where managers and runners leave anything on a disk.

use super::Cluster;
use crate::canary::{SearchedPath, Source};

impl Cluster {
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
}
