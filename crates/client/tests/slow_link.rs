//! Large requests and answers on a slow link, in a simulated network.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use dlog_client::Connection;
use dlog_env::{Halves, Net, SimNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};

const ADDRESS: &str = "10.0.0.1:9092";
const TIMEOUT: Duration = Duration::from_secs(1);

/// The link moves a piece in this time, which makes 1 Mbit/s.
const PIECE_TIME: Duration = Duration::from_millis(80);
const PIECE_BYTES: usize = 10_000;
const LARGE_BYTES: usize = 50 * PIECE_BYTES;

/// The keys of requests with a small answer, a large answer, and a large answer that lacks its last byte.
const SMALL: i16 = 9000;
const LARGE: i16 = 9001;
const STALLED: i16 = 9002;

async fn serve((mut reading, mut writing): Halves) -> io::Result<()> {
    loop {
        let mut request = vec![0; reading.read_u32().await? as usize];
        for piece in request.chunks_mut(PIECE_BYTES) {
            reading.read_exact(piece).await?;
            sleep(PIECE_TIME).await;
        }
        let key = i16::from_be_bytes([request[0], request[1]]);
        let body = match key {
            LARGE | STALLED => vec![0; LARGE_BYTES],
            // ApiVersions without any API.
            _ => vec![0, 0, 1, 0, 0, 0, 0, 0],
        };
        let answer = [&request[4..8], &body].concat();
        writing
            .write_u32(answer.len() as u32 + u32::from(key == STALLED))
            .await?;
        for piece in answer.chunks(PIECE_BYTES) {
            writing.write_all(piece).await?;
            sleep(PIECE_TIME).await;
        }
    }
}

async fn connect() -> Connection {
    let net = SimNet::new(1);
    let [far, near] = [1, 2].map(|last| Net::Sim(net.host([10, 0, 0, last].into())));
    let listener = far.listen(ADDRESS.parse().unwrap()).unwrap();
    tokio::spawn(async move { serve(listener.accept().await?.0.into_split()).await });
    tokio::spawn(async move {
        for now_ms in 0..60_000 {
            net.advance(now_ms);
            sleep(Duration::from_millis(1)).await;
        }
    });
    Connection::open(&near, ADDRESS, "test", TIMEOUT)
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn large_messages_and_the_requests_behind_them_get_their_time() {
    let connection = connect().await;
    for (key, request_bytes) in [(LARGE, 0), (SMALL, LARGE_BYTES)] {
        let began = Instant::now();
        let large = connection.call_own(key, vec![0; request_bytes].into());
        tokio::try_join!(large, connection.call_own(SMALL, Bytes::new())).unwrap();
        assert!(began.elapsed() > 3 * TIMEOUT);
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_stalls_fails_within_the_limit() {
    let connection = connect().await;
    let began = Instant::now();
    connection
        .call_own(STALLED, Bytes::new())
        .await
        .unwrap_err();
    let moving = 50 * PIECE_TIME;
    assert!((moving..moving + PIECE_TIME + TIMEOUT).contains(&began.elapsed()));
    assert!(connection.is_closed());
}
