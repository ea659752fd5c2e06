//! The manager's part of raw TCP: it checks an agent's link, finds a replica of the target, and relays the bytes.

use std::time::Duration;

use tokio::{
    io::AsyncWriteExt,
    time::{Instant, sleep, timeout},
};

use super::proxy::{Destination, FRAME, LOOK};
use crate::{
    backoff::Backoff,
    consensus::Consensus,
    http::proxy::splice_lasting,
    model::{
        Agent, Desired, LINK_CONNECTIONS, Link, MAX_PROXY_FRAME_BYTES, Name, PlacementId, PlacementRole,
        ProxyChoice, ProxyError, ProxyTarget, StreamService,
        hub::{HubError, HubErrorKind},
    },
    session::{Core, Streams, access::proposer::RunnerProposer},
    state::State,
    wire::{self, streams::Stream},
};

/// How long a new connection waits for a target that restarts or moves.
const RETURN: Duration = Duration::from_secs(10);

impl Destination {
    /// The running replicas of an agent whose runners can carry raw TCP.
    ///
    /// # Errors
    /// When there is none.
    pub fn for_tcp(state: &State, name: &Name, choice: ProxyChoice) -> Result<Vec<Self>, ProxyError> {
        let mut found = Self::of_agent(state, name, choice)?;
        found.retain(|one| {
            state
                .container(one.container)
                .is_some_and(|one| one.capabilities.is_0_5_or_later())
        });
        if found.is_empty() {
            let why = format!(
                "agent `{name}` has a runner older than 0.5, which cannot carry TCP connections: upgrade it"
            );
            return Err(HubErrorKind::Invalid.because(why).into());
        }
        Ok(found)
    }
}

impl Streams {
    /// As [`Self::reach_agent`]. It also waits for an agent that restarts, because its clients may not retry.
    pub(crate) async fn reach_patiently(
        &self,
        consensus: &Consensus,
        service: fn(ProxyTarget) -> StreamService,
        agent: &Name,
        find: impl Fn(&State) -> Result<Vec<Destination>, ProxyError>,
    ) -> Result<(Stream, Destination), ProxyError> {
        let began = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(250));
        let should_run = || {
            consensus
                .objects()
                .find_agent(agent)
                .is_some_and(|one| one.desired == Desired::Running)
        };
        loop {
            match self.reach_agent(consensus, service, (agent, None), &find).await {
                Err(error @ (ProxyError::Refused(_) | ProxyError::Full(_))) => return Err(error),
                Err(_) if began.elapsed() < RETURN && should_run() => sleep(backoff.pause()).await,
                result => return result,
            }
        }
    }

    /// Whether a raw connection to a destination must end.
    pub(crate) fn has_lost(&self, state: &State, destination: &Destination) -> bool {
        destination.is_superseded(state) || self.is_cut_off()
    }
}

/// One link of a process.
#[derive(Debug, Clone, Copy)]
pub(super) struct LinkOf {
    pub placement: PlacementId,
    pub index: usize,
}

impl LinkOf {
    /// The link and its target, if the process may use it now. A standby may, and so may a process during its stop.
    fn resolve<'a>(
        self,
        state: &'a State,
        author: &RunnerProposer,
    ) -> Result<(&'a Link, &'a Agent), HubError> {
        let fenced = || HubErrorKind::Fenced.because("this process no longer belongs to its replica");
        let is_current = state
            .container(author.container)
            .is_some_and(|one| one.holds(author.boot));
        let placement = state
            .placement(self.placement)
            .filter(|one| is_current && one.container == author.container);
        let placement = placement.ok_or_else(fenced)?;
        let agent = state.agent(placement.replica.agent).ok_or_else(fenced)?;
        let spec = state.spec_of(placement).ok_or_else(fenced)?;
        let is_replaced = agent
            .replica(placement.replica.ordinal)
            .is_some_and(|replica| replica.epoch > placement.epoch);
        if is_replaced && placement.role == PlacementRole::Active && !spec.may_overlap() {
            return Err(fenced());
        }
        let link = spec.links.get(self.index).ok_or_else(fenced)?;
        Ok((link, state.link_target(agent, link)?))
    }

    async fn open(self, core: &Core, author: &RunnerProposer) -> Result<(Stream, Destination), ProxyError> {
        let name = |state: &State| Ok(self.resolve(state, author)?.0.agent.clone());
        let name = core.hub.look(name).await?;
        let find = |state: &State| {
            let port = self.resolve(state, author)?.0.port;
            Destination::for_tcp(state, &name, ProxyChoice { replica: None, port })
        };
        core.streams
            .reach_patiently(&core.consensus, StreamService::Link, &name, find)
            .await
    }

    /// Serves the stream of one connection.
    pub(super) async fn serve(self, core: &Core, author: &RunnerProposer, mut stream: Stream) {
        stream.set_idle_limit(Duration::MAX);
        let permit = author.allowance.links.try_acquire();
        let opened = match &permit {
            Ok(_) => self.open(core, author).await,
            Err(_) => Err(ProxyError::Full(format!(
                "the container has {LINK_CONNECTIONS} connections through links"
            ))),
        };
        let answer = opened.as_ref().map(drop);
        let written = timeout(
            FRAME,
            wire::write_frame(&mut stream, &answer, MAX_PROXY_FRAME_BYTES),
        )
        .await;
        let (Ok(Ok(())), Ok((target, destination))) = (written, opened) else {
            // A stream that is dropped before its end would lose the answer.
            let _ = timeout(FRAME, stream.shutdown()).await;
            return;
        };
        let is_allowed = |state: &State| {
            self.resolve(state, author).is_ok() && !core.streams.has_lost(state, &destination)
        };
        let withdrawn = async {
            while is_allowed(&core.consensus.objects()) {
                sleep(LOOK).await;
            }
        };
        let abandoned = stream.abandoned();
        tokio::select! {
            // Both ends learn of a failure from the reset of their streams.
            _ = splice_lasting(stream, target) => {}
            () = withdrawn => {}
            () = abandoned => {}
        }
    }
}
