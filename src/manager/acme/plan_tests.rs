//! Tests of the backoff, and of the choice of orders.

use super::*;
use crate::model::IssuedCertificate;

const MINUTE: u64 = 60_000;

fn settings(directory: &str) -> Settings {
    let acme = AcmeConfig {
        directory: Some(directory.into()),
        ..AcmeConfig::default()
    };
    Settings {
        acme,
        hosts: None,
        http_listen: None,
    }
}

/// A certificate of the directory `a`.
fn issued() -> HostCertificate {
    let issued = IssuedCertificate {
        chain: String::new(),
        key: "key".parse().unwrap(),
        directory: "a".into(),
        renews_at: Timestamp(10),
        expires_at: Timestamp(15),
    };
    HostCertificate {
        issued: Some(Arc::new(issued)),
        ..HostCertificate::default()
    }
}

fn failed(error: &OrderError) -> HostCertificate {
    let mut record = HostCertificate::default();
    record.failure = Some(settings("a").failure(&record, error, Timestamp(0)));
    record
}

fn host(label: &str) -> HostName {
    format!("{label}.example").parse().unwrap()
}

/// Only the host `shop` is a custom one.
fn declared(label: &str) -> Declared {
    Declared {
        host: host(label),
        is_implicit: label != "shop",
    }
}

#[test]
fn a_certificate_is_renewed_at_two_thirds_unless_it_was_backdated() {
    let renewal = |now| renewal_time(Timestamp(0), Timestamp(9000), Timestamp(now)).0;
    assert_eq!((renewal(10), renewal(8000)), (6000, 8500));
}

#[test]
fn pauses_grow_and_are_longest_for_a_host_that_never_had_a_certificate() {
    let minutes = |mut record: HostCertificate, error: OrderError| {
        [(); 7].map(|()| {
            let failure = settings("a").failure(&record, &error, Timestamp(0));
            record.failure.insert(failure).retries_at.0 / MINUTE
        })
    };
    let (refused, new) = (|| OrderError::refused("no"), HostCertificate::default);
    assert_eq!(minutes(issued(), refused()), [1, 4, 16, 64, 120, 120, 120]);
    assert_eq!(minutes(new(), refused()), [1, 4, 16, 64, 256, 1024, 1440]);
    assert_eq!(
        minutes(new(), OrderError::transient("busy")),
        [0, 0, 2, 10, 10, 10, 10]
    );
    let lost = OrderError::transient("reset").after_request();
    assert_eq!(minutes(new(), lost), [60, 120, 120, 120, 120, 120, 120]);
}

#[test]
fn a_pause_lasts_as_long_as_the_server_asks() {
    let minutes = |asked: u64| {
        let error = OrderError::rate_limited("no").not_before(Timestamp(asked * MINUTE));
        failed(&error).failure.unwrap().retries_at.0 / MINUTE
    };
    assert_eq!([minutes(0), minutes(1), minutes(600)], [60, 1, 600]);
}

#[test]
fn other_settings_end_a_pause() {
    let (first, other, error) = (settings("a"), settings("b"), OrderError::refused("no"));
    let record = failed(&error);
    assert!(!first.is_due(&record, Timestamp(1)) && first.is_due(&record, Timestamp(MINUTE)));
    assert!(other.is_due(&record, Timestamp(1)));
    assert_eq!(other.failure(&record, &error, Timestamp(0)).count, 1);
}

#[test]
fn a_certificate_of_another_directory_is_replaced() {
    let is_due = |directory, now| settings(directory).is_due(&issued(), Timestamp(now));
    assert_eq!(
        [is_due("a", 9), is_due("a", 10), is_due("b", 9)],
        [false, true, true]
    );
}

#[test]
fn a_rate_limit_holds_only_the_first_orders_below_the_domain() {
    let records = Records::from([
        (host("limited"), Arc::new(failed(&OrderError::rate_limited("no")))),
        (host("old"), Arc::new(issued())),
    ]);
    let hosts = ["shop", "limited", "new", "old"].map(declared);
    let during = decide(&hosts, &records, &settings("a"), Timestamp(12));
    assert_eq!(during.due, ["shop", "old"].map(host));
    assert_eq!(during.held, [host("new")]);
    let after = decide(&hosts, &records, &settings("a"), Timestamp(60 * MINUTE));
    assert_eq!(after.due.len(), 4);
}

#[test]
fn a_custom_host_takes_the_place_of_a_name_without_a_certificate() {
    let mut hosts = vec![declared("shop")];
    let mut records = Records::new();
    for label in (0..MAX_CERTIFICATES).map(|number| format!("a{number}")) {
        hosts.push(declared(&label));
        records.insert(host(&label), Arc::new(issued()));
    }
    let plan = |records: &Records| decide(&hosts, records, &settings("a"), Timestamp(1));
    assert!(plan(&records).cleanup.is_empty() && plan(&records).due.is_empty());
    records.insert(host("a7"), Arc::new(failed(&OrderError::refused("no"))));
    assert_eq!(plan(&records).cleanup, [AcmeStep::Forget(host("a7"))]);
    records.remove(&host("a7"));
    assert_eq!(plan(&records).due, [host("shop")]);
}
