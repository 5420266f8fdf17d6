//! Teams of clients on a virtual clock.

use super::*;

const RATE: f64 = 50_000.0;
const LARGE: usize = 250_000;
/// A request with one record of 10 bytes.
const SMALL: usize = 150;
const TIMEOUT: Duration = Duration::from_secs(30);

fn ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap()
}

/// Clients that send their next request as early as they can.
struct Team {
    quota: ByteRate,
    /// The time of each client's next request, and its debt.
    clients: Vec<(i64, OwnDebt)>,
    bytes: usize,
    timeout: Duration,
    /// Whether each request uses a new connection, and so skips the pause.
    reconnects: bool,
    /// The times at which requests were executed.
    executed_ms: Vec<i64>,
}

impl Team {
    fn new(clients: usize, bytes: usize) -> Self {
        Self {
            quota: ByteRate::new(0),
            clients: vec![(0, OwnDebt::default()); clients],
            bytes,
            timeout: TIMEOUT,
            reconnects: false,
            executed_ms: Vec::new(),
        }
    }

    fn produce_until(&mut self, end_ms: i64) {
        loop {
            let (now_ms, own) = self.clients.iter_mut().min_by_key(|it| it.0).unwrap();
            if *now_ms >= end_ms {
                return;
            }
            let request = (self.bytes, self.timeout);
            let delay = self.quota.produce(own, request, RATE, *now_ms);
            assert!(delay.hold < self.timeout || self.timeout.is_zero());
            *now_ms += ms(delay.hold);
            self.executed_ms.push(*now_ms);
            *now_ms += 1;
            if self.reconnects {
                *own = OwnDebt::default();
            } else {
                *now_ms += ms(delay.pause);
            }
        }
    }

    /// With `together`, all clients that are due wait for the same new records, so none sees the bytes of the others in advance.
    fn fetch_until(&mut self, end_ms: i64, together: bool) {
        for now_ms in (0..end_ms).step_by(1000) {
            let mut admitted = Vec::new();
            for (due_ms, own) in self.clients.iter_mut().filter(|it| it.0 <= now_ms) {
                if self.reconnects {
                    *own = OwnDebt::default();
                }
                if self.quota.fetch(own, (0, 0), RATE, now_ms) >= MAX_PAUSE {
                    continue;
                }
                self.executed_ms.push(now_ms);
                if together {
                    admitted.push((due_ms, own));
                } else if !self.reconnects {
                    *due_ms = now_ms + ms(self.quota.fetch(own, (self.bytes, 0), RATE, now_ms));
                } else {
                    self.quota.fetch(own, (self.bytes, 0), RATE, now_ms);
                }
            }
            for (due_ms, own) in admitted {
                *due_ms = now_ms + ms(self.quota.fetch(own, (self.bytes, 0), RATE, now_ms));
            }
        }
    }

    /// The throughput of the first seconds, as a multiple of the quota.
    fn ratio(&self, seconds: i64) -> f64 {
        let executed = self.executed_ms.iter().filter(|at| **at <= seconds * 1000);
        (executed.count() * self.bytes) as f64 / seconds as f64 / RATE
    }

    fn last_executed_ms(&self) -> i64 {
        *self.executed_ms.iter().max().unwrap()
    }
}

#[test]
fn twenty_producers_with_large_requests_get_at_most_three_times_their_quota() {
    let mut team = Team::new(20, LARGE);
    team.produce_until(900_000);
    // The first request of each producer alone amounts to 100 s of the quota.
    for seconds in 40..=900 {
        let ratio = team.ratio(seconds);
        assert!((1.0..=3.0).contains(&ratio), "{seconds} s: {ratio}");
    }
    assert!(team.ratio(900) < 2.0, "{}", team.ratio(900));
}

#[test]
fn nobody_waits_after_thirty_idle_seconds() {
    for (clients, bytes) in [(20, LARGE), (500, LARGE), (1, 100_000_000)] {
        for load_ms in [1, 60_000, 600_000] {
            let mut team = Team::new(clients, bytes);
            team.produce_until(load_ms);
            let now_ms = team.last_executed_ms() + 30_001;
            assert!(team.clients.iter().all(|it| it.0 <= now_ms));
            let debt = debt_of(&mut team.quota.shared, RATE, now_ms);
            assert_eq!(debt, Duration::ZERO, "{clients} {bytes} {load_ms}");
            // On a new connection, and on the connections of the load.
            team.clients.insert(0, (0, OwnDebt::default()));
            for (_, own) in team.clients.iter_mut().rev().take(21) {
                let delay = team.quota.produce(own, (SMALL, TIMEOUT), RATE, now_ms);
                assert_eq!(delay, Delay::default(), "{clients} {bytes} {load_ms}");
            }
        }
    }
}

#[test]
fn a_light_producer_does_not_wait_for_the_load_of_its_team() {
    let (mut team, mut own) = (Team::new(20, LARGE), OwnDebt::default());
    for now_ms in (100..120_000).step_by(100) {
        team.produce_until(now_ms);
        let delay = team.quota.produce(&mut own, (SMALL, TIMEOUT), RATE, now_ms);
        assert_eq!(delay, Delay::default(), "{now_ms}");
    }
}

#[test]
fn producers_stay_near_their_quota() {
    for (clients, bytes, timeout_s, reconnects, most) in [
        (1, 1_000, 30, false, 1.05),
        (1, LARGE, 30, false, 1.05),
        (200, 1_000, 30, false, 1.05),
        (8, LARGE, 30, false, 1.1),
        // One request is 50 s of the rate.
        (1, 10 * LARGE, 30, false, 1.15),
        (20, LARGE, 0, false, 3.0),
        (20, LARGE, 10, false, 3.0),
        (4, LARGE, 3, false, 1.1),
        (1, 1_000, 30, true, 1.05),
        (1, LARGE, 30, true, 1.05),
        (4, LARGE, 30, true, 1.1),
        // Each waits 25 s for each request.
        (20, LARGE, 30, true, 4.1),
    ] {
        let mut team = Team {
            timeout: Duration::from_secs(timeout_s),
            reconnects,
            ..Team::new(clients, bytes)
        };
        team.produce_until(900_000);
        let ratio = team.ratio(900);
        assert!(
            (0.9..=most).contains(&ratio),
            "{clients} {bytes} {timeout_s} {reconnects}: {ratio}"
        );
    }
}

#[test]
fn a_producer_that_gives_up_during_its_holds_succeeds_when_the_debt_is_paid() {
    let mut quota = ByteRate::new(0);
    quota.produce(&mut OwnDebt::default(), (10 * LARGE, TIMEOUT), RATE, 0);
    let succeeds = |now_ms: &i64| {
        let delay = quota.produce(&mut OwnDebt::default(), (LARGE, TIMEOUT), RATE, *now_ms);
        quota.refund(delay, RATE, now_ms + 3_000);
        delay.hold < Duration::from_secs(3)
    };
    assert_eq!((0..60_000).step_by(3_500).find(succeeds), Some(14_000));
}

#[test]
fn consumers_stay_near_their_quota() {
    for (clients, bytes, together, reconnects, most) in [
        (1, LARGE, false, false, 1.05),
        (20, LARGE, false, false, 1.05),
        (20, LARGE, false, true, 1.05),
        (20, LARGE, true, false, 2.3),
        // One batch is 100 s of the rate.
        (1, 20 * LARGE, false, false, 1.15),
        (1, 20 * LARGE, false, true, 1.15),
    ] {
        let mut team = Team {
            reconnects,
            ..Team::new(clients, bytes)
        };
        team.fetch_until(900_000, together);
        let ratio = team.ratio(900);
        assert!(
            (0.9..=most).contains(&ratio),
            "{clients} {bytes} {together} {reconnects}: {ratio}"
        );
    }
}

#[test]
fn only_the_consumer_that_caused_an_excess_waits_for_it() {
    let (mut quota, mut heavy) = (ByteRate::new(0), OwnDebt::default());
    assert_eq!(
        quota.fetch(&mut heavy, (100 * LARGE, 0), RATE, 0),
        MAX_PAUSE
    );
    let light = quota.fetch(&mut OwnDebt::default(), (0, 1), RATE, 30_000);
    assert_eq!(light, Duration::ZERO);
    assert_eq!(quota.fetch(&mut heavy, (0, 0), RATE, 400_000), MAX_PAUSE);
    // A higher quota pays the debt sooner.
    assert_eq!(
        quota.fetch(&mut heavy, (0, 0), 1e9, 401_000),
        Duration::ZERO
    );
}

#[test]
fn the_largest_request_leaves_a_bounded_debt_at_the_lowest_rate() {
    let (mut quota, mut own) = (ByteRate::new(0), OwnDebt::default());
    let request = (usize::MAX, Duration::from_millis(u64::from(u32::MAX)));
    assert_eq!(
        quota.produce(&mut own, request, 1.0, 0).pause,
        MAX_SHARED_DEBT
    );
    assert_eq!(debt_of(&mut quota.shared, 1.0, 30_000), Duration::ZERO);
}
