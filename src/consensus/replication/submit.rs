//! The caller's side of a proposal: the limits on its size, memory and time, and the check of the cluster version.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, timeout_at},
};

use crate::{
    command::{Command, IdempotencyKey, Principal, Proposal, Reply},
    error::ProposeError,
    handle::{Consensus, DEADLINE, MAX_PROPOSAL_BYTES, Pending},
    model::{Timestamp, Versions},
};

/// How long an answer may take to come from the leader and through the queue beyond [`DEADLINE`].
const ANSWER_MARGIN: Duration = Duration::from_millis(250);

/// What a proposal takes in memory besides its own bytes, about.
const PENDING_BYTES: usize = 256;

/// Receives the answer to a [`Pending`] proposal.
type Answer = oneshot::Receiver<Result<Reply, ProposeError>>;

impl Consensus {
    /// Proposes a command and waits for its answer.
    ///
    /// The proposal does not depend on the caller: one that goes away cancels nothing.
    ///
    /// # Errors
    /// [`ProposeError`]: without an effect, or with an unknown one.
    pub async fn propose(
        &self,
        by: Principal,
        key: Option<IdempotencyKey>,
        command: Command,
    ) -> Result<Reply, ProposeError> {
        let since = command.since();
        // The limits on memory and time also cover the wait for the cluster version.
        let (pending, wait) = self.admit(by, key, command)?;
        self.check_finalized(since).await?;
        self.submit(pending, wait).await
    }

    /// Reserves memory for a proposal, and starts its deadline.
    pub(crate) fn admit(
        &self,
        by: Principal,
        key: Option<IdempotencyKey>,
        command: Command,
    ) -> Result<(Pending, Answer), ProposeError> {
        let (answer, wait) = oneshot::channel();
        let proposal = Proposal {
            at: Timestamp::default(), // stamped by the leader
            by,
            key,
            command,
        };
        let bytes = proposal.bytes();
        if bytes > MAX_PROPOSAL_BYTES {
            return Err(ProposeError::TooLarge { bytes });
        }
        // Far below u32::MAX.
        let size = (bytes + PENDING_BYTES) as u32;
        let place = |places: &Arc<Semaphore>| {
            let places = places.clone().try_acquire_many_owned(size);
            places.map_err(|_| ProposeError::Overloaded)
        };
        let clients = proposal.by.is_client().then(|| place(&self.shared.client_places));
        let place = (place(&self.shared.places)?, clients.transpose()?);
        let pending = Pending {
            proposal: Arc::new(proposal),
            bytes,
            deadline: Instant::now() + DEADLINE,
            uncertain: false,
            behind: false,
            answer,
            _place: place,
        };
        Ok((pending, wait))
    }

    /// Hands a proposal to the proposer, at any cluster version, and waits for its answer.
    pub(crate) async fn submit(&self, pending: Pending, wait: Answer) -> Result<Reply, ProposeError> {
        let began = Instant::now();
        let deadline = pending.deadline;
        self.shared
            .proposals
            .send(pending)
            .map_err(|_| ProposeError::Stopping)?;
        // The proposer answers each pending proposal; it only drops one when the process ends. Those that travel together
        // are answered together, which may be after the deadline of the first.
        let _waiting = self.shared.metrics.waiting_proposals.enter();
        let answer = timeout_at(deadline + ANSWER_MARGIN, wait).await;
        self.shared.metrics.proposals.increment(1);
        self.shared.metrics.proposal_seconds.record(began.elapsed());
        match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(ProposeError::Unknown("this manager stopped".into())),
            Err(_) => Err(ProposeError::Unknown(format!("timed out after {DEADLINE:?}"))),
        }
    }

    /// Checks that the cluster version is at least `since`. A cluster below the floor is finalized first.
    async fn check_finalized(&self, since: u16) -> Result<(), ProposeError> {
        if since <= self.objects().cluster_version() {
            return Ok(());
        }
        Box::pin(self.raise_to_floor()).await?;
        if since <= Versions::FLOOR {
            return Ok(());
        }
        // This manager may be a moment behind.
        let state = Box::pin(self.read()).await;
        let state = state.map_err(|error| ProposeError::NotTaken(error.to_string()))?;
        match state.cluster_version() {
            version if since <= version => Ok(()),
            version => Err(ProposeError::NotFinalized { since, version }),
        }
    }
}
