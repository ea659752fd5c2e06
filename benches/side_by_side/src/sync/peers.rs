//! Three nodes of dqlite or of PostgreSQL on loopback. Both acknowledge a write when two nodes have it on disk.

use std::{
    fs,
    os::unix::fs::chown,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use nix::unistd::{User, geteuid};
use tokio::process::Command;

use crate::{
    cluster::MEMBERS,
    connect::free_ports,
    files::{Postgres, output_of},
    hub::until,
    process::Process,
};

/// How long a node may take to exit.
const STOP: Duration = Duration::from_secs(5);

const QUORUM_STANDBYS: &str = "select count(*) from pg_stat_replication where sync_state = 'quorum'";

/// A running cluster. Dropping it stops the nodes.
pub struct Peer {
    /// The port of the first node.
    pub port: u16,
    nodes: Vec<Process>,
}

impl Drop for Peer {
    /// A PostgreSQL that is only killed leaves its shared memory behind.
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.terminate(STOP);
        }
    }
}

/// Starts dqlite in `dir`, and waits until all nodes vote.
pub async fn dqlite(dir: &Path) -> Result<Peer> {
    let ports: [u16; 2 * MEMBERS] = free_ports()?;
    let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
    let mut peer = Peer {
        port: ports[0],
        nodes: Vec::new(),
    };
    let members = async || {
        let mut shell = Command::new("dqlite");
        output_of(shell.args(["--servers", &addresses[0], "rows", ".cluster"])).await
    };
    let start = |node: usize| {
        // Debian has no other server for libdqlite. Its own HTTP API stays unused.
        let mut command = Command::new("dqlite-demo");
        command.args(["--db", &addresses[node], "--api", &addresses[MEMBERS + node]]);
        command.arg("--dir").arg(dir);
        if node > 0 {
            command.args(["--join", &addresses[0]]);
        }
        let process = Process::spawn(command, dir.with_extension("log"));
        process.context("dqlite is missing: run `make tools ARGS=bench`")
    };
    let until_voters = async |count: usize| {
        until("the promotion of a dqlite node", async || {
            let members = members().await?;
            ensure!(
                members.matches("voter").count() >= count,
                "the members are:\n{members}"
            );
            Ok(())
        })
        .await
    };
    for (node, address) in addresses[..MEMBERS].iter().enumerate() {
        peer.nodes.push(start(node)?);
        // Raft allows one change of the membership at a time.
        until("the start of a dqlite node", async || {
            ensure!(members().await?.contains(address), "it is not a member");
            Ok(())
        })
        .await?;
    }
    // A node that starts in a cluster of three becomes a voter at once. The second node would wait for up to 30 s.
    until_voters(MEMBERS - 1).await?;
    peer.nodes[1].kill().await?;
    peer.nodes[1] = start(1)?;
    until_voters(MEMBERS).await?;
    Ok(peer)
}

/// Runs the programs that own PostgreSQL's data.
struct Owner<'a> {
    postgres: &'a Postgres,
    dir: PathBuf,
    /// PostgreSQL refuses to run as root.
    user: Option<User>,
}

impl<'a> Owner<'a> {
    fn create(postgres: &'a Postgres, dir: &Path) -> Result<Self> {
        fs::create_dir(dir)?;
        let mut user = None;
        if geteuid().is_root() {
            let nobody = User::from_name("nobody")?.context("there is no user `nobody`")?;
            chown(dir, Some(nobody.uid.as_raw()), Some(nobody.gid.as_raw()))?;
            user = Some(nobody);
        }
        Ok(Self {
            postgres,
            dir: dir.to_owned(),
            user,
        })
    }

    /// A program for the data directory of one node.
    fn command(&self, program: &str, node: usize) -> Command {
        let mut command = Command::new(self.postgres.programs.join(program));
        command.env_clear().current_dir(&self.dir);
        command.args(["-D", &format!("node{node}")]);
        if let Some(user) = &self.user {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        command
    }

    fn start(&self, node: usize, port: u16) -> Result<Process> {
        let mut command = self.command("postgres", node);
        command.args(["-h", "127.0.0.1", "-k", "", "-p", &port.to_string()]);
        command.arg(format!("--cluster_name=node{node}"));
        command.arg("--synchronous_standby_names=ANY 1 (node1, node2)");
        Process::spawn(command, self.dir.with_extension("log"))
    }
}

/// Starts a primary and two standbys in `dir`, and waits until commits need one of the standbys.
pub async fn postgres(postgres: &Postgres, dir: &Path) -> Result<Peer> {
    let owner = Owner::create(postgres, dir)?;
    let ports: [u16; MEMBERS] = free_ports()?;
    let primary = ports[0];
    let mut initdb = owner.command("initdb", 0);
    output_of(initdb.args(["-U", "postgres", "--auth=trust", "--locale=C"])).await?;
    let mut peer = Peer {
        port: primary,
        nodes: vec![owner.start(0, primary)?],
    };
    let ready = async || postgres.client(primary, "pg_isready", &[]).await;
    let started = until("the start of PostgreSQL", ready).await;
    started.with_context(|| format!("its last output:\n{}", peer.nodes[0].last_words()))?;
    for (node, port) in ports.into_iter().enumerate().skip(1) {
        let mut copy = owner.command("pg_basebackup", node);
        copy.args(["-h", "127.0.0.1", "-p", &primary.to_string(), "-U", "postgres"]);
        output_of(copy.args(["--write-recovery-conf", "--checkpoint=fast"])).await?;
        peer.nodes.push(owner.start(node, port)?);
    }
    until("the start of PostgreSQL's standbys", async || {
        let count = postgres
            .client(primary, "psql", &["-XAtc", QUORUM_STANDBYS])
            .await?;
        ensure!(count.trim() == "2", "{} of them are in the quorum", count.trim());
        Ok(())
    })
    .await?;
    Ok(peer)
}
