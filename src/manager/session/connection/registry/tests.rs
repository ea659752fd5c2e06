//! Tests of which sessions a change wakes, and how fast.

use futures::FutureExt;

use super::*;
use crate::{
    model::{AgentState, Desired},
    session::agents::report_window::MAX_WAIT,
    state::fixture::StateFixture,
};

const ONE: ContainerId = ContainerId(1);
const TWO: ContainerId = ContainerId(2);

fn woken(handle: &Handle) -> bool {
    let woken = handle.woken().now_or_never().is_some();
    assert_eq!(handle.take_changed(), woken);
    woken
}

#[test]
fn a_look_wakes_only_sessions_whose_container_or_agents_changed() {
    let mut bench = StateFixture::with_containers(2);
    let roster = SessionRegistry::default();
    let handles = [ONE, TWO].map(|id| Arc::new(Handle::new(id, 1)));
    let _places = handles.clone().map(|handle| roster.enter(handle));
    let look = |bench: &StateFixture| {
        roster
            .look(|| Arc::new(bench.state.clone()), &ReportWindow::default())
            .now_or_never()
            .unwrap();
        handles.each_ref().map(|handle| woken(handle))
    };
    assert_eq!(look(&bench), [true, true], "the first look");
    assert_eq!(look(&bench), [false, false]);
    bench.waiting(7, "", 0);
    assert_eq!(look(&bench), [false, false]);
    assert!(bench.place(7, 1));
    assert_eq!(look(&bench), [true, false]);
    bench.report(1, 7, AgentState::Running).unwrap();
    assert_eq!(look(&bench), [false, false], "its runner knows that");
    bench.desire(7, Desired::Stopped).unwrap();
    assert_eq!(
        look(&bench),
        [true, false],
        "the set of agents is the same, one agent is not"
    );
    bench.waiting(8, "", 0);
    assert!(bench.place(8, 2));
    assert_eq!(look(&bench), [false, true]);
    bench.report(1, 7, AgentState::Stopped).unwrap();
    assert_eq!(look(&bench), [true, false]);
    bench.remove(1).unwrap();
    assert_eq!(look(&bench), [true, false]);
}

#[test]
fn a_container_that_went_before_the_first_look_wakes_its_session() {
    let mut bench = StateFixture::with_containers(1);
    let roster = SessionRegistry::default();
    let handle = Arc::new(Handle::new(ONE, 1));
    let _place = roster.enter(handle.clone());
    assert!(handle.take_changed());
    bench.remove(1).unwrap();
    roster
        .look(|| Arc::new(bench.state.clone()), &ReportWindow::default())
        .now_or_never()
        .unwrap();
    assert!(woken(&handle));
}

#[tokio::test(start_paused = true)]
async fn many_sessions_are_woken_a_few_at_a_time() {
    let roster = SessionRegistry::default();
    let handles = Vec::from_iter((1..=70).map(|id| Arc::new(Handle::new(ContainerId(id), 1))));
    let _places = Vec::from_iter(handles.iter().map(|handle| roster.enter(handle.clone())));
    let reports = ReportWindow::default();
    let mut look = std::pin::pin!(roster.look(Arc::default, &reports));
    for expected in [WOKEN_TOGETHER, WOKEN_TOGETHER, 6] {
        let _ = futures::poll!(&mut look);
        let woken = handles.iter().filter_map(|one| one.woken().now_or_never());
        assert_eq!(woken.count(), expected);
        sleep(AFTER_WAKING).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_reports_slows_the_waking_down_but_does_not_stop_it() {
    let roster = SessionRegistry::default();
    let handles = (1..=70).map(|id| Arc::new(Handle::new(ContainerId(id), 1)));
    let _places = Vec::from_iter(handles.map(|handle| roster.enter(handle)));
    let reports = ReportWindow::default();
    let _full = reports.admit(usize::MAX).await;
    let began = Instant::now();
    roster.look(Arc::default, &reports).await;
    assert_eq!(began.elapsed(), (AFTER_WAKING + MAX_WAIT) * 2);
}

#[test]
fn an_earlier_session_that_ends_late_leaves_the_later_ones_place() {
    let roster = SessionRegistry::default();
    let [first, second] = [1, 1].map(|boot| Arc::new(Handle::new(ONE, boot)));
    let place = roster.enter(first.clone());
    let later = roster.enter(second.clone());
    assert!(first.is_replaced() && !second.is_replaced());
    drop(place);
    assert!(Arc::ptr_eq(&roster.with(|s| s[&ONE].clone()), &second));
    drop(later);
    assert!(roster.with(|s| s.is_empty()));
}
