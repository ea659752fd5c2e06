//! A manager with all that one ever had, which lies: one that was removed, and one that never was.

use std::{collections::BTreeMap, fs, io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_consensus::peers::{
    BoxedStream, ConnectionKind, Dial, LocalNode, PeerRequest, Peers, QuestionId, RequestError,
};
use quorate_model::{ManagerId, Member, PeerInfo};
use quorate_security::{self as security, Credentials, KeyPins, Keyring, Leaf, NoPins};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;

use crate::{authority::replaced, support::Cluster};

const LANES: [ConnectionKind; 7] = [
    ConnectionKind::APPEND,
    ConnectionKind::CONTROL,
    ConnectionKind::SNAPSHOT,
    ConnectionKind::FORWARD,
    ConnectionKind::JOIN,
    ConnectionKind::STREAMS,
    ConnectionKind::ENGINES,
];

/// A hang timeout. It must stay below the 60 s after which a manager closes any idle peer connection.
const ANSWER: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Way(Arc<rustls::ClientConfig>);

impl Dial for Way {
    fn dial(&self, address: String, _: Option<ManagerId>) -> BoxFuture<'static, io::Result<BoxedStream>> {
        let connector = TlsConnector::from(self.0.clone());
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            let stream = connector.connect(security::manager_name(), stream).await?;
            Ok(Box::new(stream) as BoxedStream)
        })
    }
}

/// A term and who wants to lead in it, and whether it does.
type Vote = ((u64, Option<ManagerId>), bool);

/// A vote as it is asked for, with the candidate's last entry.
#[derive(Debug, Serialize, Deserialize)]
struct AskVote {
    vote: Vote,
    last: Option<(u64, u64)>,
    transfer: bool,
}

impl PeerRequest for AskVote {
    const ID: QuestionId = QuestionId(11);
    type Answer = (Vote, bool, Option<(u64, u64)>);
}

/// A copy of all that a manager has, and what it knows of the others.
pub struct Copied {
    pub id: ManagerId,
    incarnation: u64,
    pub keyring: Arc<Keyring>,
    leaf: Leaf,
    others: BTreeMap<ManagerId, Member>,
    _dir: TempDir,
}

impl Copied {
    /// Copies the one at `at`.
    pub fn of(cluster: &Cluster, at: usize) -> Self {
        let dir = TempDir::new().unwrap();
        for entry in fs::read_dir(cluster.data_dir(at).join("tls")).unwrap() {
            let entry = entry.unwrap();
            fs::copy(entry.path(), dir.path().join(entry.file_name())).unwrap();
        }
        let member = |at: usize| {
            let text = fs::read_to_string(cluster.data_dir(at).join("identity.json")).unwrap();
            let identity: serde_json::Value = serde_json::from_str(&text).unwrap();
            let info = PeerInfo {
                peer: format!("127.0.0.1:{}", cluster.peer_port(at)),
                ..PeerInfo::default()
            };
            let incarnation = identity["incarnation"].as_u64().unwrap();
            (
                identity["manager"].as_u64().unwrap(),
                Member { info, incarnation },
            )
        };
        let (id, Member { incarnation, .. }) = member(at);
        Self {
            id,
            incarnation,
            keyring: Keyring::load(dir.path()).unwrap().unwrap(),
            leaf: Leaf::load(&dir.path().join("manager.pem"), &dir.path().join("manager.key")).unwrap(),
            others: (0..cluster.size())
                .filter(|other| *other != at)
                .map(member)
                .collect(),
            _dir: dir,
        }
    }

    /// Comes to the others as this manager, with this certificate.
    fn posing(&self, me: LocalNode, leaf: &Leaf) -> Peers {
        let dir = TempDir::new().unwrap();
        let (chain, key) = (dir.path().join("chain"), dir.path().join("key"));
        leaf.save(&chain, &key).unwrap();
        let leaf = Leaf::load(&chain, &key).unwrap();
        let credentials = Credentials::new(leaf, &self.keyring.trusted()).unwrap();
        let anybody: Arc<dyn KeyPins> = Arc::new(NoPins);
        Peers::new(Arc::new(Way(credentials.peer_client(&anybody).unwrap())), me)
    }

    fn itself(&self) -> Peers {
        let me = LocalNode {
            id: self.id,
            incarnation: self.incarnation,
        };
        self.posing(me, &self.leaf)
    }

    /// With the CA's key it makes itself a certificate for any id.
    fn forged(&self, id: ManagerId, incarnation: u64) -> Peers {
        let leaf = self.keyring.ca().issue_manager(id, &[]).unwrap();
        self.posing(LocalNode { id, incarnation }, &leaf)
    }

    /// Asks all others for their votes in this term.
    async fn ask_for_votes(&self, peers: &Peers, term: u64) -> Vec<Result<bool, RequestError>> {
        let mut answers = Vec::new();
        for (target, member) in &self.others {
            let question = AskVote {
                vote: ((term, Some(peers.me().id)), false),
                last: Some((term, u64::MAX)),
                transfer: true,
            };
            let link = peers.link(ConnectionKind::CONTROL, *target, member.clone());
            let answer = link.ask(&question, ANSWER).await;
            answers.push(answer.map(|(_, is_granted, _)| is_granted));
        }
        answers
    }

    /// Which lanes let it in at any of the others.
    async fn open_lanes(&self, peers: &Peers) -> Vec<ConnectionKind> {
        let mut open = Vec::new();
        for lane in LANES {
            for (target, member) in &self.others {
                if peers.connect(lane, *target, member).await.is_ok() {
                    open.push(lane);
                }
            }
        }
        open.dedup();
        open
    }
}

/// Term and leader as a manager sees them, and that writes work.
async fn course(cluster: &Cluster, at: usize) -> (u64, Option<ManagerId>) {
    let client = cluster.patient_client(at);
    let put = client.put_config("course", "text/plain", "on", Default::default(), None);
    put.await.unwrap();
    let status = client.cluster_status().await.unwrap();
    (status.term, status.leader)
}

/// One vote of the greatest term there is to each manager stopped a cluster for good.
#[tokio::test(flavor = "multi_thread")]
async fn no_message_of_a_manager_takes_all_terms_away() {
    let mut cluster = Cluster::start(3).await;
    let at = (cluster.leader().await + 1) % 3;
    let liar = Copied::of(&cluster, at);
    cluster.kill(at);
    let peers = liar.itself();
    let before = course(&cluster, (at + 1) % 3).await;
    for term in [u64::MAX, u64::MAX / 2, before.0 + 2_000_000] {
        for answer in liar.ask_for_votes(&peers, term).await {
            let why = answer.unwrap_err();
            assert!(
                matches!(&why, RequestError::Refused(why) if why.contains("is rejected as implausible")),
                "{why}"
            );
        }
    }
    assert_eq!(course(&cluster, (at + 1) % 3).await, before);
}

/// It kept the CA's key and a year's certificate, and with them came in as itself and as others.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_manager_comes_in_nowhere_and_moves_nothing() {
    let mut cluster = Cluster::start(3).await;
    let at = (cluster.leader().await + 1) % 3;
    let stays = (at + 1) % 3;
    let former = Copied::of(&cluster, at);
    let itself = former.itself();
    let mut open = Vec::new();
    for (target, member) in &former.others {
        let stream = itself.connect(ConnectionKind::FORWARD, *target, member).await;
        open.push(stream.unwrap());
    }
    let client = cluster.patient_client(stays);
    client.remove_manager(former.id).await.unwrap();
    for mut stream in open {
        let closed = timeout(ANSWER, stream.read_u8()).await;
        assert!(closed.is_ok_and(|read| read.is_err()), "it is still served");
    }
    // It is told so, and ends.
    let code = cluster.exit_code(at).await;
    assert_ne!(code, Some(0));
    let log = cluster.log(at);
    assert!(log.contains("was removed from its cluster"), "{log}");

    let before = course(&cluster, stays).await;
    assert_eq!(former.open_lanes(&itself).await, []);
    for (id, member) in &former.others {
        let posing = former.forged(*id, member.incarnation);
        assert_eq!(former.open_lanes(&posing).await, [], "as manager {id}");
    }
    let nobody = former.forged(77, 7);
    for peers in [&itself, &nobody] {
        for answer in former.ask_for_votes(peers, before.0 + 1000).await {
            assert!(matches!(answer, Err(RequestError::NotSent(_))), "{answer:?}");
        }
    }
    // Nobody has this id: the CA introduced it, until another one has taken over.
    let known = former.keyring.ca().fingerprint().to_string();
    for at in (0..3).filter(|other| *other != at) {
        replaced(&cluster, at, &known).await;
    }
    assert_eq!(former.open_lanes(&nobody).await, []);
    assert_eq!(course(&cluster, stays).await, before);
}

/// It was off while another one was removed, and listened to that one when it came back, before any other could tell it.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_was_off_does_not_listen_to_one_that_was_removed_meanwhile() {
    let mut cluster = Cluster::start(4).await;
    let leads = cluster.leader().await;
    let (late, at) = ((leads + 1) % 4, (leads + 2) % 4);
    let (former, behind) = (Copied::of(&cluster, at), Copied::of(&cluster, late).id);
    cluster.kill(late);
    let client = cluster.patient_client(leads);
    client.remove_manager(former.id).await.unwrap();
    cluster.exit_code(at).await;
    let (itself, member) = (former.itself(), former.others[&behind].clone());
    let (end, ended) = tokio::sync::oneshot::channel::<()>();
    let attack = tokio::spawn(async move {
        let (mut ended, mut open) = (ended, Vec::new());
        while ended.try_recv().is_err() {
            for lane in [
                ConnectionKind::CONTROL,
                ConnectionKind::APPEND,
                ConnectionKind::STREAMS,
            ] {
                let opened = itself.connect(lane, behind, &member).await;
                open.extend(opened.is_ok().then_some(lane));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        open
    });
    cluster.restart(late);
    cluster
        .eventually("it knows who was removed", async || {
            let status = cluster.client(late).cluster_status().await;
            status.is_ok_and(|status| status.leader.is_some() && status.managers.len() == 3)
        })
        .await;
    end.send(()).unwrap();
    assert_eq!(attack.await.unwrap(), []);
}
