//! Tests of the record of scheduled backups.

use std::time::Duration;

use crate::{
    command::{BackupCommand, ClusterCommand},
    model::{BackupFailure, BackupFile, BackupKind, BackupPlan, BackupReport, BackupUpload, golden::stays},
    tests::*,
};

fn command(command: BackupCommand) -> Command {
    Command::Cluster(ClusterCommand::Backup(command))
}

fn plan(location: &str) -> Command {
    command(BackupCommand::Plan(BackupPlan {
        every: Duration::from_secs(60),
        targets: vec![(BackupKind::S3, location.into())],
        ..BackupPlan::default()
    }))
}

fn report(report: BackupReport) -> Command {
    command(BackupCommand::Report {
        kind: BackupKind::S3,
        location: "s3://one".into(),
        report,
    })
}

fn saved(revision: Revision, missing: u64) -> Command {
    report(BackupReport::Saved(Box::new(BackupFile {
        revision,
        missing,
        ..BackupFile::default()
    })))
}

fn failed(revision: Revision) -> Command {
    report(BackupReport::Failed(BackupFailure {
        revision,
        ..BackupFailure::default()
    }))
}

#[test]
fn repeated_late_and_misdirected_results_change_nothing() {
    let mut bench = StateFixture::new();
    for (command, expected) in [
        (plan("s3://one"), (0, 0)),
        (failed(5), (5, 1)),
        (failed(5), (5, 1)),
        (failed(6), (6, 2)),
        (saved(8, 0), (8, 0)),
        (failed(7), (8, 0)),
        (plan("s3://one"), (8, 0)),
        (plan("s3://two"), (0, 0)),
        (saved(10, 0), (0, 0)),
    ] {
        bench.apply(command.clone()).unwrap();
        let record = &bench.state.backups().destinations[0];
        assert_eq!((record.attempted(), record.failures), expected, "{command:?}");
    }
}

#[test]
fn the_backups_before_each_loss_of_a_blob_are_protected() {
    let mut bench = StateFixture::new();
    bench.apply(plan("s3://one")).unwrap();
    for (revision, missing, expected) in [
        (10, 1, 9),
        (20, 1, 9),
        (30, 2, 20),
        (40, 1, 20),
        (50, 0, 0),
        (60, 1, 50),
    ] {
        bench.apply(saved(revision, missing)).unwrap();
        let protected = bench.state.backups().destinations[0].protected;
        assert_eq!(protected, expected, "after revision {revision}");
    }
}

#[test]
fn the_commands_keep_their_encoding() {
    let upload = BackupUpload {
        name: "name".into(),
        id: "id".into(),
    };
    let commands = [
        ("request", command(BackupCommand::Request)),
        ("plan", plan("s3://one")),
        ("uploading", report(BackupReport::Uploading(upload))),
        ("saved", saved(8, 1)),
        ("failed", failed(9)),
    ];
    stays("tests/golden/backups.txt", commands);
}
