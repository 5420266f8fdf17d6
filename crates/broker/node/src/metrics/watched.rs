//! Whether the metrics are scraped. Work that is done only for the metrics pauses while they are not.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum time between two scrapes of a monitoring system.
const MAX_SCRAPE_INTERVAL: Duration = Duration::from_secs(90);

/// Scrapes over at least this time are regular, and not a single look.
const REGULAR_AFTER: Duration = Duration::from_secs(10);

/// The latest series of scrapes.
#[derive(Clone, Copy, Debug)]
struct Scrapes {
    /// Time of the first scrape of the series.
    since: Instant,
    last: Instant,
}

impl Scrapes {
    fn are_recent(&self) -> bool {
        self.last.elapsed() < MAX_SCRAPE_INTERVAL
    }

    fn are_regular(&self) -> bool {
        self.are_recent() && self.last - self.since >= REGULAR_AFTER
    }
}

/// Notes scrapes, and lets tasks wait for them.
#[derive(Debug)]
pub struct Watched(watch::Sender<Option<Scrapes>>);

impl Default for Watched {
    fn default() -> Self {
        Self(watch::Sender::new(None))
    }
}

impl Watched {
    /// Notes a scrape.
    pub fn note_scrape(&self) {
        let last = Instant::now();
        self.0.send_modify(|known| {
            let before = known.filter(Scrapes::are_recent);
            let since = before.map_or(last, |before| before.since);
            *known = Some(Scrapes { since, last });
        });
    }

    /// Waits until there was a recent scrape.
    pub async fn until_recent(&self) {
        self.until(Scrapes::are_recent).await;
    }

    /// Waits until there was a scrape within this time.
    pub async fn until_within(&self, time: Duration) {
        self.until(|scrapes| scrapes.last.elapsed() < time).await;
    }

    /// Waits until scrapes are regular.
    pub async fn until_regular(&self) {
        self.until(Scrapes::are_regular).await;
    }

    async fn until(&self, condition: impl Fn(&Scrapes) -> bool) {
        let mut scrapes = self.0.subscribe();
        let waiting = scrapes.wait_for(|known| known.as_ref().is_some_and(&condition));
        // The sender lives as long as this.
        let _ = waiting.await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_single_scrape_is_not_regular() {
        let watched = Watched::default();
        let is_lately = || watched.until_recent().now_or_never().is_some();
        let is_regular = || watched.until_regular().now_or_never().is_some();
        assert!(!is_lately());
        watched.note_scrape();
        assert!(is_lately() && !is_regular());
        tokio::time::advance(Duration::from_secs(15)).await;
        watched.note_scrape();
        assert!(is_regular());
        tokio::time::advance(MAX_SCRAPE_INTERVAL).await;
        assert!(!is_lately() && !is_regular());
        watched.note_scrape();
        assert!(is_lately() && !is_regular(), "it begins anew");
    }
}
