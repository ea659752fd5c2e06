//! The output that runners upload: whose it may be, and how much.

use super::*;
use crate::model::{OutputLine, OutputSource, TailChunk};

fn chunk(bench: &Bench, agent: AgentId, number: u64, bytes: usize) -> TailChunk {
    let line = OutputLine {
        number,
        at: Timestamp(1),
        source: OutputSource::Stdout,
        partial: false,
        text: vec![b'x'; bytes].into(),
    };
    TailChunk {
        placement: bench.seen(agent, AgentState::Running).placement,
        replica: replica(agent),
        lines: vec![line],
    }
}

async fn upload(session: &mut Peer, chunks: Vec<TailChunk>) {
    session.send(FromRunner::Output(chunks)).await;
    assert_eq!(session.read().await, FromManager::OutputAck);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_writes_only_the_tails_of_its_own_placements() {
    let bench = Bench::start().await;
    let (runner, other) = (bench.runner("box-1").await, bench.runner("box-2").await);
    let mut session = bench.session(&runner, 1).await;
    let _other_session = bench.session(&other, 1).await;
    let (own, foreign) = (
        bench.agent(1, runner.id).await.0,
        bench.agent(2, other.id).await.0,
    );
    session.desired().await;
    let (own, foreign) = (chunk(&bench, own, 1, 10), chunk(&bench, foreign, 1, 10));
    let disguised = TailChunk {
        replica: own.replica,
        ..foreign.clone()
    };
    upload(&mut session, vec![foreign.clone(), disguised, own.clone()]).await;
    assert_eq!(bench.streams.tails().read(own.placement).await, own.lines);
    assert_eq!(bench.streams.tails().read(foreign.placement).await, []);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_are_paced_and_an_oversized_batch_is_refused() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut session = bench.session(&runner, 1).await;
    let (agent, _) = bench.agent(1, runner.id).await;
    session.desired().await;
    let began = std::time::Instant::now();
    // The burst, and two seconds' worth more.
    for number in 1..=40 {
        upload(&mut session, vec![chunk(&bench, agent, number, 32 << 10)]).await;
    }
    assert!(began.elapsed() >= Duration::from_secs(2));
    session
        .send(FromRunner::Output(vec![chunk(&bench, agent, 41, 65 << 10)]))
        .await;
    assert!(session.refused().await.0.contains("more output at once"));
    bench.stop().await;
}
