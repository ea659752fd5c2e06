//! Queues the host information that a runner reports about its container. Only the latest report is proposed, at a limited
//! rate, and only if it has changed.
//!
//! Reported values are capped before they are proposed. An exceeded limit is logged once per session.

use std::time::Duration;

use crate::{
    command::{Command, ContainerCommand},
    model::{ContainerId, HostInfo, Resources},
    session::connection::outbox::Waiting,
    state::State,
};

/// Between proposals of one session at least, whatever its runner sends. A runner looks once a minute.
const PAUSE: Duration = Duration::from_secs(5);

/// The latest host information that has not been proposed yet.
#[derive(Default)]
pub(in crate::session) struct PendingHostInfo {
    latest: Option<HostInfo>,
    complained: bool,
}

impl PendingHostInfo {
    /// Takes one in, in the place of an earlier one.
    pub(in crate::session) fn add(&mut self, id: ContainerId, found: HostInfo) {
        self.latest = Some(within_bounds(id, found, &mut self.complained));
    }
}

impl Waiting for PendingHostInfo {
    type Batch = HostInfo;

    const APART: Duration = PAUSE;

    fn take(&mut self) -> Option<HostInfo> {
        self.latest.take()
    }

    fn put_back(&mut self, found: HostInfo) {
        self.latest.get_or_insert(found);
    }
}

/// The command that keeps an assessment; `None` when it says nothing that this manager does not know yet.
pub(in crate::session) fn news(
    state: &State,
    id: ContainerId,
    boot: u64,
    found: &HostInfo,
) -> Option<Command> {
    let mut assessment = found.clone();
    assessment.disk_full = found.is_disk_full();
    // A manager of an earlier release would not store it.
    assessment.other_path.take_if(|_| !state.is_v5());
    assessment.firewall.take_if(|_| !state.is_v5());
    let known = state.container(id).filter(|container| container.boot == boot);
    let known = known.and_then(|container| container.assessment.as_ref());
    let is_news = known.is_none_or(|known| known.number < found.number && !known.says_the_same(&assessment));
    is_news.then_some(Command::Container(ContainerCommand::Assess {
        id,
        boot,
        assessment,
    }))
}

/// An assessment as it goes into the log; a runner that lied gets one line in it.
pub(in crate::session) fn within_bounds(id: ContainerId, found: HostInfo, complained: &mut bool) -> HostInfo {
    let (bounded, cut) = found.bounded();
    if !cut.is_empty() && !std::mem::replace(complained, true) {
        tracing::warn!(
            container = %id,
            "the runner reported impossible or oversized values, which were capped: {}",
            cut.join(", ")
        );
    }
    bounded
}

/// What a container can host, as it goes into the log.
pub(in crate::session) fn possible(id: ContainerId, told: Resources) -> Resources {
    let bounded = told.bounded();
    if bounded != told {
        tracing::warn!(container = %id, ?told, "the runner reported an impossibly large capacity, which was capped");
    }
    bounded
}

#[cfg(test)]
mod tests {
    use std::{future::pending, sync::Mutex};

    use futures::future::BoxFuture;
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::{
        command::{Outcome, Rejection, Reply},
        consensus::ProposeError,
        session::connection::outbox::{Answer, Outbox},
        state::fixture::StateFixture,
    };

    const ONE: ContainerId = ContainerId(1);

    fn found(number: u64, kernel: &str) -> HostInfo {
        HostInfo {
            number,
            kernel: kernel.into(),
            ..HostInfo::default()
        }
    }

    /// A log that takes what it is told to, and the state that comes of it.
    struct Log {
        bench: Mutex<StateFixture>,
        proposed: Mutex<Vec<u64>>,
        answers: Mutex<Vec<bool>>,
    }

    impl Log {
        fn answering(answers: &[bool]) -> Self {
            Self {
                bench: Mutex::new(StateFixture::with_containers(1)),
                proposed: Mutex::default(),
                answers: Mutex::new(answers.iter().rev().copied().collect()),
            }
        }

        async fn drain(&self, assessed: &mut Outbox<PendingHostInfo>) -> Option<Rejection> {
            let propose = |found: &HostInfo| -> Option<BoxFuture<'static, Answer>> {
                let command = news(&self.bench.lock().unwrap().state, ONE, 1, found)?;
                self.proposed.lock().unwrap().push(found.number);
                let answer = self.answers.lock().unwrap().pop();
                if answer == Some(true) {
                    self.bench.lock().unwrap().apply(command).unwrap();
                }
                Some(Box::pin(async move {
                    match answer {
                        Some(true) => Ok(Reply {
                            revision: 1,
                            replayed: false,
                            result: Ok(Outcome::Done),
                        }),
                        Some(false) => Err(ProposeError::Overloaded),
                        None => pending().await,
                    }
                }))
            };
            timeout(Duration::from_secs(60), assessed.run(propose)).await.ok()
        }

        fn proposed(&self) -> Vec<u64> {
            self.proposed.lock().unwrap().clone()
        }
    }

    #[test]
    fn the_last_megabytes_of_a_disk_are_news_and_close_the_container() {
        let report = |number, free: u64| HostInfo {
            disk_bytes: 100 << 30,
            disk_free_bytes: free << 20,
            ..found(number, "6.1")
        };
        let mut bench = StateFixture::new();
        bench.ready_with(1, "", 0);
        for (number, free, is_full) in [(1, 200, false), (2, 100, true), (3, 200, false)] {
            let command = news(&bench.state, ONE, 1, &report(number, free));
            bench.apply(command.unwrap()).unwrap();
            let host = bench.container(1).assessment.as_ref().unwrap();
            assert_eq!((host.is_disk_full(), host.disk_full), (is_full, is_full));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_news_enter_the_log_and_the_latest_is_enough() {
        let log = Log::answering(&[true; 9]);
        let mut assessed = Outbox::<PendingHostInfo>::default();
        for (number, kernel) in [(1, "6.1"), (2, "6.2"), (3, "6.2"), (4, "6.3")] {
            assessed.waiting.add(ONE, found(number, kernel));
            if number == 1 || number == 2 {
                assert_eq!(log.drain(&mut assessed).await, None);
            }
        }
        assert_eq!(log.drain(&mut assessed).await, None);
        assert_eq!(log.proposed(), [1, 2, 4], "3 was overtaken");
        for (number, kernel) in [(5, "6.3"), (3, "6.0")] {
            assessed.waiting.add(ONE, found(number, kernel));
            assert_eq!(log.drain(&mut assessed).await, None);
        }
        assert_eq!(log.proposed(), [1, 2, 4], "the same, or older");
    }

    #[tokio::test(start_paused = true)]
    async fn a_runner_that_always_says_something_else_is_slowed_down() {
        let log = Log::answering(&[true; 99]);
        let mut assessed = Outbox::<PendingHostInfo>::default();
        let began = Instant::now();
        for number in 1..=4 {
            assessed.waiting.add(ONE, found(number, &number.to_string()));
            let drained = log.drain(&mut assessed);
            let _ = timeout(Duration::from_millis(1), drained).await;
        }
        assert_eq!((log.proposed(), began.elapsed() < PAUSE), (vec![1], true));
        assert_eq!(log.drain(&mut assessed).await, None);
        assert_eq!(log.proposed(), [1, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_not_confirmed_is_proposed_again_unless_a_newer_one_came() {
        let log = Log::answering(&[false, false, true]);
        let mut assessed = Outbox::<PendingHostInfo>::default();
        assessed.waiting.add(ONE, found(1, "a"));
        assert_eq!(log.drain(&mut assessed).await, None);
        assert_eq!(log.proposed(), [1, 1, 1]);
        let log = Log::answering(&[]);
        assessed.waiting.add(ONE, found(2, "b"));
        assert_eq!(log.drain(&mut assessed).await, None);
        assessed.answer(Err(ProposeError::Overloaded));
        assessed.waiting.add(ONE, found(3, "c"));
        assert_eq!(log.drain(&mut assessed).await, None);
        assert_eq!(log.proposed(), [2, 3]);
    }
}
