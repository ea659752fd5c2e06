//! Managers that ask each other over streams in memory.

use std::{
    collections::BTreeSet,
    sync::{Mutex, atomic::AtomicU64, atomic::Ordering},
};

use serde::{Deserialize, Serialize};
use tokio::{io::AsyncReadExt, io::AsyncWriteExt, task::JoinSet};

use super::{
    request::{RequestFrame, ResponseFrame},
    *,
};

/// A hang timeout for requests that must be answered.
const SOON: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize, Deserialize)]
struct Double(u64);

impl PeerRequest for Double {
    const ID: QuestionId = QuestionId(200);
    type Answer = u64;
}

/// Nobody answers it.
#[derive(Debug, Serialize, Deserialize)]
struct Newer;

impl PeerRequest for Newer {
    const ID: QuestionId = QuestionId(201);
    type Answer = ();
}

/// Everybody's listeners, by address, and how many connections there were.
#[derive(Debug, Default, Clone)]
struct Net(Arc<Mutex<BTreeMap<String, Peers>>>, Arc<AtomicU64>);

#[derive(Debug)]
struct NetDial {
    net: Net,
    me: ManagerId,
}

impl Dial for NetDial {
    fn dial(&self, address: String, _: Option<ManagerId>) -> BoxFuture<'static, io::Result<BoxedStream>> {
        let target = self.net.0.lock().unwrap().get(&address).cloned();
        self.net.1.fetch_add(1, Ordering::Relaxed);
        let me = self.me;
        Box::pin(async move {
            let target = target.ok_or(io::ErrorKind::ConnectionRefused)?;
            let (ours, theirs) = tokio::io::duplex(1 << 16);
            tokio::spawn(async move { target.serve(Box::new(theirs), me).await });
            Ok(Box::new(ours) as BoxedStream)
        })
    }
}

fn member(id: ManagerId) -> Member {
    let info = PeerInfo {
        peer: format!("peer-{id}"),
        ..PeerInfo::default()
    };
    let incarnation = 10 + id;
    Member { info, incarnation }
}

/// A member that the others know, and those here do not yet.
const LATER: ManagerId = 8;

/// One that was removed, which the others know, and those here do not yet.
const FORMER: ManagerId = 7;

/// A membership that knows these.
struct Known {
    me: ManagerId,
    ids: BTreeSet<ManagerId>,
    /// Who was removed; zero for nobody.
    removed: AtomicU64,
}

impl Members for Known {
    fn standing(&self, id: ManagerId) -> MembershipStatus {
        if self.removed.load(Ordering::Relaxed) == id {
            MembershipStatus::Removed
        } else if self.ids.contains(&id) {
            let incarnation = member(id).incarnation;
            MembershipStatus::Member { incarnation }
        } else {
            MembershipStatus::Stranger
        }
    }

    fn is_vouched_for(&self, id: ManagerId) -> BoxFuture<'_, bool> {
        let is_known = self.ids.contains(&id) && id != FORMER;
        Box::pin(async move { is_known || id == LATER })
    }

    fn others(&self) -> BTreeMap<ManagerId, Member> {
        let others = self.ids.iter().filter(|id| **id != self.me);
        others.map(|id| (*id, member(*id))).collect()
    }

    fn cluster_version(&self) -> u16 {
        crate::model::Versions::FLOOR
    }
}

/// A manager that doubles numbers, and counts how many.
struct Manager {
    peers: Peers,
    doubled: Arc<AtomicU64>,
    known: Arc<Known>,
}

fn start(net: &Net, id: ManagerId, ids: &[ManagerId]) -> Manager {
    let Member { info, incarnation } = member(id);
    let dial = NetDial {
        net: net.clone(),
        me: id,
    };
    let peers = Peers::new(Arc::new(dial), LocalNode { id, incarnation });
    let known = Arc::new(Known {
        me: id,
        ids: ids.iter().copied().collect(),
        removed: AtomicU64::new(0),
    });
    peers.set_members(&known);
    let doubled = Arc::new(AtomicU64::new(0));
    peers.answer(
        ConnectionKind::FORWARD,
        &doubled,
        |doubled, _, Double(number)| async move {
            doubled.fetch_add(1, Ordering::Relaxed);
            // Answers come in another order than questions.
            if number % 2 == 0 {
                tokio::task::yield_now().await;
            }
            number.checked_mul(2).ok_or_else(|| "too large".to_owned())
        },
    );
    net.0.lock().unwrap().insert(info.peer, peers.clone());
    Manager {
        peers,
        doubled,
        known,
    }
}

fn three(net: &Net) -> Vec<Manager> {
    (1..=3).map(|id| start(net, id, &[1, 2, 3])).collect()
}

#[tokio::test]
async fn every_other_manager_is_asked_and_who_does_not_answer_is_named() {
    let net = Net::default();
    let mut managers = three(&net);
    let found = managers[0].peers.ask_others(&Double(4), SOON).await;
    assert_eq!(found.answered, [(2, 8), (3, 8)].into());
    assert!(found.unanswered.is_empty());
    assert_eq!(
        managers[0].doubled.load(Ordering::Relaxed),
        0,
        "nobody asks himself"
    );

    drop(managers.remove(1));
    net.0.lock().unwrap().remove("peer-2");
    let again = start(&net, 1, &[1, 2, 3]);
    let found = again.peers.ask_others(&Double(5), SOON).await;
    assert_eq!((found.answered, found.unanswered), ([(3, 10)].into(), vec![2]));
}

#[tokio::test(start_paused = true)]
async fn a_manager_is_reachable_from_its_first_connection_until_a_ping_fails() {
    let net = Net::default();
    let managers = three(&net);
    let peers = &managers[0].peers;
    peers.incarnation_at(2, &member(2).info).await.unwrap();
    assert_eq!(peers.reached(), (0, 2));
    peers.ask_others(&Double(4), SOON).await;
    assert_eq!(peers.reached(), (2, 2));

    net.0.lock().unwrap().remove("peer-2");
    let first_pings = tokio::time::timeout(Duration::from_millis(1), peers.keep_open());
    first_pings.await.unwrap_err();
    assert_eq!(peers.reached(), (1, 2));
}

#[tokio::test]
async fn many_questions_share_a_connection_and_each_gets_its_own_answer() {
    let net = Net::default();
    let managers = three(&net);
    let mut asking = JoinSet::new();
    for number in 0..500 {
        let peers = managers[0].peers.clone();
        asking.spawn(async move { (number, peers.ask(2, &Double(number), SOON).await) });
    }
    while let Some(answered) = asking.join_next().await {
        let (number, answer) = answered.unwrap();
        assert_eq!(answer, Ok(2 * number));
    }
    assert_eq!(net.1.load(Ordering::Relaxed), 1, "connections");
}

#[tokio::test]
async fn a_refusal_says_why_and_the_connection_goes_on() {
    let net = Net::default();
    let managers = three(&net);
    let refused = managers[0].peers.ask(2, &Double(u64::MAX), SOON).await;
    assert_eq!(refused, Err(RequestError::Refused("too large".into())));
    // An older manager knows fewer questions.
    let unknown = managers[0].peers.ask(2, &Newer, SOON).await;
    assert!(
        matches!(&unknown, Err(RequestError::Refused(why)) if why.contains("request type 201")),
        "{unknown:?}"
    );
    // What is answered on one lane is not answered on another.
    let other_lane = managers[0]
        .peers
        .control(2, &member(2))
        .ask(&Double(1), SOON)
        .await;
    assert!(
        matches!(other_lane, Err(RequestError::Refused(_))),
        "{other_lane:?}"
    );
    assert_eq!(managers[0].peers.ask(2, &Double(3), SOON).await, Ok(6));
}

#[tokio::test]
async fn nothing_is_answered_once_its_owner_is_gone() {
    let net = Net::default();
    let mut managers = three(&net);
    let gone = managers.remove(1);
    let Manager {
        peers: _still,
        doubled,
        known: _members,
    } = gone;
    drop(doubled);
    let answer = managers[0].peers.ask(2, &Double(3), SOON).await;
    assert_eq!(
        answer,
        Err(RequestError::Refused("this manager is stopping".into()))
    );
}

#[tokio::test]
async fn who_is_no_member_or_has_lost_its_data_gets_no_answer() {
    let net = Net::default();
    let managers = three(&net);
    let asked = managers[0].peers.ask(9, &Double(1), SOON).await;
    assert!(matches!(asked, Err(RequestError::NotSent(_))), "{asked:?}");
    // It believes to be a member.
    let stranger = start(&net, 4, &[1, 2, 3, 4]);
    let refused = stranger.peers.ask(2, &Double(1), SOON).await;
    assert!(
        matches!(&refused, Err(RequestError::NotSent(why)) if why.contains("manager 4 is not a member")),
        "{refused:?}"
    );
    let me = LocalNode {
        id: 3,
        incarnation: 99,
    };
    let dial = NetDial {
        net: net.clone(),
        me: 3,
    };
    let wiped = Peers::new(Arc::new(dial), me);
    let link = wiped.link(ConnectionKind::FORWARD, 2, member(2));
    let refused = link.ask(&Double(1), SOON).await;
    assert!(
        matches!(&refused, Err(RequestError::NotSent(why)) if why.contains("its data was lost")),
        "{refused:?}"
    );
    assert_eq!(managers[1].doubled.load(Ordering::Relaxed), 0);
}

/// With the CA's key anybody can be a manager that nobody has heard of, and such a one kept a cluster from electing.
#[tokio::test]
async fn only_who_is_vouched_for_speaks_to_raft_before_it_is_known() {
    let net = Net::default();
    let managers = three(&net);
    for (id, is_let_in) in [(LATER, true), (5, false)] {
        let unknown = start(&net, id, &[1, 2, 3, id]);
        let to_second = async |lane| unknown.peers.connect(lane, 2, &member(2)).await.is_ok();
        for lane in [
            ConnectionKind::APPEND,
            ConnectionKind::CONTROL,
            ConnectionKind::SNAPSHOT,
        ] {
            assert_eq!(to_second(lane).await, is_let_in, "manager {id} on {lane:?}");
        }
        assert!(
            !to_second(ConnectionKind::FORWARD).await,
            "manager {id} asks for effects"
        );
        assert!(
            to_second(ConnectionKind::JOIN).await,
            "manager {id} is told nothing"
        );
    }
    drop(managers);
}

/// It was off while another one was removed, and took that one for its leader when it came back.
#[tokio::test]
async fn who_is_behind_asks_before_it_listens_to_a_former_manager() {
    let net = Net::default();
    let _behind = start(&net, 2, &[1, 2, FORMER]);
    for (id, is_let_in) in [(1, true), (FORMER, false)] {
        let other = start(&net, id, &[1, 2, FORMER]);
        for lane in [
            ConnectionKind::APPEND,
            ConnectionKind::CONTROL,
            ConnectionKind::SNAPSHOT,
            ConnectionKind::STREAMS,
        ] {
            let opened = other.peers.connect(lane, 2, &member(2)).await;
            assert_eq!(opened.is_ok(), is_let_in, "manager {id} on {lane:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_connections_of_a_manager_end_with_its_membership() {
    let net = Net::default();
    let managers = three(&net);
    let mut open = Vec::new();
    for lane in [ConnectionKind::CONTROL, ConnectionKind::FORWARD] {
        let stream = managers[2].peers.connect(lane, 2, &member(2)).await;
        open.push(stream.unwrap());
    }
    managers[1].known.removed.store(3, Ordering::Relaxed);
    for mut stream in open {
        let closed = tokio::time::timeout(Duration::from_secs(5), stream.read_u8()).await;
        assert!(closed.unwrap().is_err(), "it is served");
    }
    let again = managers[2]
        .peers
        .connect(ConnectionKind::CONTROL, 2, &member(2))
        .await;
    assert!(again.is_err(), "it is let in again");
}

/// Has the manager that asks removed.
#[derive(Debug, Serialize, Deserialize)]
struct Leave;

impl PeerRequest for Leave {
    const ID: QuestionId = QuestionId(202);
    type Answer = ();
}

/// Its connection was closed before it was told, and whoever had asked it for that did not know what had come of it.
#[tokio::test(start_paused = true)]
async fn a_manager_that_is_removed_through_itself_is_told() {
    let net = Net::default();
    let managers = three(&net);
    let known = &managers[1].known;
    managers[1]
        .peers
        .answer(ConnectionKind::FORWARD, known, |known, from, Leave| async move {
            known.removed.store(from, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(700)).await;
            Ok(())
        });
    assert_eq!(managers[2].peers.ask(2, &Leave, SOON).await, Ok(()));
    assert!(managers[2].peers.ask(2, &Double(1), SOON).await.is_err());
}

#[tokio::test]
async fn a_lane_can_be_taken_over_as_a_stream() {
    let net = Net::default();
    let managers = three(&net);
    let owner = managers[1].doubled.clone();
    managers[1].peers.take(
        ConnectionKind::SNAPSHOT,
        &owner,
        |_, from, mut stream| async move {
            let mut got = [0; 3];
            stream.read_exact(&mut got).await.unwrap();
            stream
                .write_all(&[got[0], got[2], u8::try_from(from).unwrap()])
                .await
                .unwrap();
        },
    );
    let mut stream = managers[2]
        .peers
        .connect(ConnectionKind::SNAPSHOT, 2, &member(2))
        .await
        .unwrap();
    stream.write_all(&[7, 8, 9]).await.unwrap();
    let mut back = [0; 3];
    stream.read_exact(&mut back).await.unwrap();
    assert_eq!(back, [7, 9, 3]);
}

/// What a manager had asked before a network broke was done when that had healed, long after it had been asked again. And
/// a manager whose clock had stood still for a while, as in suspend, was refused everything from then on.
#[tokio::test(start_paused = true)]
async fn a_question_that_was_long_on_its_way_is_not_answered_and_the_next_connection_begins_anew() {
    let net = Net::default();
    let managers = three(&net);
    for round in 1..=2 {
        let began = tokio::time::Instant::now();
        let stream = managers[0]
            .peers
            .connect(ConnectionKind::FORWARD, 2, &member(2))
            .await;
        let Channel {
            mut reader,
            mut writer,
        } = stream.unwrap().into();
        tokio::time::advance(Duration::from_secs(10)).await;
        for (number, delay) in [(1, 0), (2, 900), (3, 10_000)] {
            let asked = RequestFrame {
                number,
                id: Double::ID,
                body: super::request::encode(&Double(number)).unwrap(),
                sent: crate::model::whole_millis(began.elapsed()) - delay,
                limit: 600,
            };
            writer.send(&asked).await.unwrap();
            let (answered, answer) = reader.read::<(u64, ResponseFrame)>().await.unwrap().unwrap();
            assert_eq!(answered, number);
            let refused = matches!(answer, ResponseFrame::Refused(_));
            assert_eq!(refused, delay == 10_000, "{answer:?}");
        }
        let next = reader.read::<(u64, ResponseFrame)>().await;
        assert!(matches!(next, Ok(None)), "the connection goes on: {next:?}");
        assert_eq!(managers[1].doubled.load(Ordering::Relaxed), 2 * round);
    }
}
