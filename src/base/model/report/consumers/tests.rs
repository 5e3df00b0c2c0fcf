use super::*;
use crate::fixture::scaled;
use crate::model::limits::SERVICE_CONSUMERS_MAX;

fn service(name: &str) -> LookupName {
    LookupName::new(ServiceName::new(name).unwrap(), false)
}

fn address(number: u32) -> IpAddr {
    Ipv4Addr::from(number).into()
}

fn consumer(number: u32) -> Consumer {
    Consumer { origin: ConsumerOrigin::Address(address(number)), via: LookupProtocol::Dns }
}

#[test]
fn repeated_lookup_is_queued_once_per_period() {
    let log = Arc::<ConsumerLog>::default();
    let mut recorder = LookupRecorder::new(Arc::clone(&log), LookupProtocol::Dns);
    for now in 0..=3 * PERIOD_MS {
        recorder.record(&service("web"), true, address(1), Now(now));
    }
    assert_eq!(log.take_queued().len(), 4);
}

#[test]
fn random_names_and_addresses_displace_no_other_consumer() {
    let log = Arc::<ConsumerLog>::default();
    let mut recorder = LookupRecorder::new(Arc::clone(&log), LookupProtocol::Dns);
    log.record((&service("db"), true), &consumer(0), Now(0), 0);
    log.record((&service("web"), true), &consumer(0), Now(0), 1);
    for number in 1..scaled(20_000, 200_000) {
        let random = service(&format!("x{number}"));
        let now = Now(number.into());
        recorder.record(&random, false, address(number), now);
        log.record((&random, false), &consumer(number), now, 0);
        log.record((&service("web"), true), &consumer(number), now, 0);
    }
    recorder.record(&service("db"), true, address(1), Now(0));
    assert_eq!(log.take_queued().len(), 1 + UNKNOWN_QUEUED_MAX);
    let records = log.list(|_| true, Now(5));
    assert!(records.len() <= 1 + SERVICE_CONSUMERS_MAX + UNKNOWN_NAME_RECORDS_MAX);
    let first = records.iter().filter(|it| it.consumer == consumer(0)).map(|it| it.age);
    assert_eq!(first.collect::<Vec<_>>(), [Some(Duration::from_millis(5)), None]);
    assert!(log.is_truncated(true) && log.is_truncated(false));
}

#[test]
fn consumer_watches_until_its_last_query_ends() {
    let log = ConsumerLog::default();
    let is_watching = [1, 1, 0, -1, -1].map(|watches| {
        log.record((&service("web"), true), &consumer(1), Now(0), watches);
        log.list(|_| true, Now(0))[0].age.is_none()
    });
    assert_eq!(is_watching, [true, true, true, true, false]);
}
