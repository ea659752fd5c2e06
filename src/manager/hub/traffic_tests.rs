//! Tests of the traffic counts, with a clock that the tests set.

use super::*;

const START: u64 = 1000;

fn at(minute: u64, second: u64) -> Timestamp {
    Timestamp((START + minute) * MINUTE_MILLIS + second * 1000)
}

fn send(traffic: &Traffic, from: &str, to: &str, now: Timestamp) {
    let post = OutgoingMessage::new("1", to.parse().unwrap(), "four");
    traffic.count(Some(&TrafficSource::Agent(from.parse().unwrap())), [&post], now);
}

fn last(minutes: u64) -> TrafficQuery {
    TrafficQuery {
        minutes,
        name: None,
        search: None,
    }
}

fn lines(report: &TrafficReport) -> Vec<String> {
    let line = |(pair, volume): &(Pair, Volume)| {
        let from = pair.names()[0].unwrap();
        format!("{from} {} {} {}", pair.to, volume.messages, volume.bytes)
    };
    report.pairs.iter().map(line).collect()
}

#[test]
fn replicas_keys_and_replies_are_grouped_and_the_busiest_pair_comes_first() {
    let traffic = Traffic::starting_at(at(0, 0));
    for to in ["inbox:ops", "reply:7", "reply:8", "db", "db/1", "db@alice"] {
        send(&traffic, "web", to, at(0, 1));
    }
    assert_eq!(
        lines(&traffic.report(&last(5), at(0, 2))),
        ["web db 3 12", "web reply:0 2 8", "web inbox:ops 1 4"]
    );
}

#[test]
fn a_report_covers_the_requested_minutes_and_older_ones_are_dropped() {
    let traffic = Traffic::starting_at(at(0, 30));
    for minute in 0..40 {
        send(&traffic, "web", "db", at(minute, 40));
        if minute == 1 {
            assert_eq!(traffic.report(&last(5), at(1, 40)).covered.as_secs(), 70);
        }
    }
    let report = traffic.report(&last(2), at(39, 45));
    assert_eq!(lines(&report), ["web db 3 12"]);
    assert_eq!(report.covered.as_secs(), 165);
    assert_eq!(lock(&traffic.minutes).past.len() as u64, TRAFFIC_MINUTES);
    assert_eq!(traffic.report(&last(15), at(60, 0)).pairs, []);
}

#[test]
fn a_late_caller_loses_nothing_and_a_clock_that_is_set_back_drops_the_future() {
    let traffic = Traffic::starting_at(at(0, 0));
    send(&traffic, "web", "db", at(9, 0));
    send(&traffic, "web", "db", at(8, 59));
    assert_eq!(lines(&traffic.report(&last(5), at(9, 1))), ["web db 2 8"]);
    send(&traffic, "web", "db", at(2, 0));
    assert_eq!(lines(&traffic.report(&last(5), at(2, 1))), ["web db 1 4"]);
}

#[test]
fn messages_beyond_the_bounds_are_still_counted() {
    let traffic = Traffic::starting_at(at(0, 0));
    for minute in 0..3 {
        send(&traffic, "web", "db", at(minute, 0));
        for n in 0..MAX_PAIRS + 9 {
            send(&traffic, "web", &format!("topic:t{minute}.{n}"), at(minute, 1));
        }
        send(&traffic, "web", "db", at(minute, 2));
    }
    let report = traffic.report(&last(5), at(2, 3));
    assert_eq!(lines(&report)[0], "web db 6 24");
    assert_eq!(report.pairs.len(), MAX_REPORTED);
    assert_eq!((report.other.messages, report.untracked.messages), (998, 30));
}

#[test]
fn filters_match_either_end() {
    let traffic = Traffic::starting_at(at(0, 0));
    for (from, to) in [("web", "db"), ("db", "topic:Web.hits"), ("cron", "web/1")] {
        send(&traffic, from, to, at(0, 0));
    }
    let found = |name: Option<&str>, search: Option<&str>| {
        let query = TrafficQuery {
            name: name.map(Into::into),
            search: search.map(Into::into),
            ..last(5)
        };
        lines(&traffic.report(&query, at(0, 1)))
    };
    assert_eq!(found(Some("web"), None), ["cron web 1 4", "web db 1 4"]);
    assert_eq!(found(None, Some("web.")), ["db topic:Web.hits 1 4"]);
    assert_eq!(found(Some("web"), Some("ro")), ["cron web 1 4"]);
}
