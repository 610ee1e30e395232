//! Tests of the feed from the client's point of view.

use std::pin::Pin;

use exequatur_platform::{entropy::SystemEntropy, telemetry::metrics::Metrics};
use exequatur_verify::status_list::ListId;
use futures_util::StreamExt as _;

use super::*;

type ChunkStream = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

fn feed() -> Arc<Feed> {
    let meters = Metrics::new().status_lists.clone();
    let entropy = Arc::new(SystemEntropy::default());
    Arc::new(Feed::new("https://eu.example", entropy, meters).unwrap())
}

fn follow(feed: &Arc<Feed>, last: Option<&str>) -> ChunkStream {
    Box::pin(feed.follow(&ClientId::new("api"), last).unwrap())
}

fn status(index: u32) -> StatusReference {
    StatusReference { list: ListId::new(1), index }
}

async fn piece(pieces: &mut ChunkStream) -> String {
    String::from_utf8(pieces.next().await.unwrap().to_vec()).unwrap()
}

fn last_id(text: &str) -> String {
    text.lines().filter_map(|line| line.strip_prefix("id: ")).next_back().unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_new_client_must_read_the_lists_and_then_gets_events() {
    let feed = feed();
    let mut pieces = follow(&feed, None);
    let text = piece(&mut pieces).await;
    assert!(text.starts_with("retry: 1000\n\nevent: reset\nid: "), "{text}");
    feed.revoked(status(5));
    feed.revoked(status(6));
    let text = piece(&mut pieces).await;
    assert_eq!(text.matches("event: revoked").count(), 2, "{text}");
    let first = "{\"list\":\"https://eu.example/statuslists/0000000000000001\",\"index\":5}";
    assert!(text.contains(first), "{text}");
}

#[tokio::test(start_paused = true)]
async fn reconnect_resumes_unless_the_node_restarted() {
    let feed = feed();
    let mut pieces = follow(&feed, None);
    let last = last_id(&piece(&mut pieces).await);
    drop(pieces);
    feed.revoked(status(5));
    let text = piece(&mut follow(&feed, Some(&last))).await;
    assert!(!text.contains("reset") && text.contains("\"index\":5"), "{text}");
    let restarted = self::feed();
    for last in [last_id(&text), String::new(), "9".repeat(20_000), format!("{last}0000")] {
        let text = piece(&mut follow(&restarted, Some(&last))).await;
        assert!(text.contains("event: reset"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn idle_feed_sends_keepalives_and_ends_after_an_hour() {
    let feed = feed();
    let mut pieces = follow(&feed, None);
    piece(&mut pieces).await;
    let began = Instant::now();
    assert_eq!(piece(&mut pieces).await, ":\n\n");
    assert!(began.elapsed() >= AS_OF_EVERY);
    while pieces.next().await.is_some() {}
    assert!(began.elapsed() >= LIFETIME - AS_OF_EVERY);
}

#[tokio::test(start_paused = true)]
async fn as_of_is_sent_immediately_and_every_five_seconds() {
    let feed = feed();
    feed.complete(Some(UnixTime::from_seconds(100)));
    let mut pieces = follow(&feed, None);
    let text = piece(&mut pieces).await;
    let id = last_id(&text);
    let as_of = |id: &str, time| format!("event: as_of\nid: {id}\ndata: {{\"as_of\":{time}}}\n\n");
    assert!(text.contains("event: reset") && text.ends_with(&as_of(&id, 100)), "{text}");
    // A client that resumes after that event misses nothing and receives nothing twice.
    let again = piece(&mut follow(&feed, Some(&id))).await;
    assert_eq!(again, format!("{RETRY}{}", as_of(&id, 100)));
    // The events need more than one piece; the time follows the last event.
    (0..100).for_each(|index| feed.revoked(status(index)));
    feed.complete(Some(UnixTime::from_seconds(200)));
    let began = Instant::now();
    let mut text = String::new();
    while !text.contains("as_of") {
        text.push_str(&piece(&mut pieces).await);
    }
    assert!(began.elapsed() >= AS_OF_EVERY);
    assert_eq!(text.matches("event: revoked").count(), 100);
    assert!(text.ends_with(&as_of(&last_id(&text), 200)), "{text}");
}

#[tokio::test(start_paused = true)]
async fn slow_client_is_reset_without_delaying_others() {
    let feed = feed();
    let mut slow = follow(&feed, None);
    let mut quick = follow(&feed, None);
    piece(&mut slow).await;
    piece(&mut quick).await;
    let mut got = 0;
    for index in 0..200_000_u32 {
        feed.revoked(status(index));
        if index % 1_000 == 999 {
            while got <= index {
                let text = piece(&mut quick).await;
                assert!(!text.contains("reset") && text.len() < 16 * 1_024);
                got += u32::try_from(text.matches("event: revoked").count()).unwrap();
            }
        }
    }
    assert_eq!(got, 200_000);
    feed.published(feed.mark());
    assert!(piece(&mut slow).await.contains("event: reset"));
}

#[tokio::test(start_paused = true)]
async fn bulk_change_resets_clients_once_lists_are_published() {
    let feed = feed();
    let mut pieces = follow(&feed, None);
    piece(&mut pieces).await;
    feed.replaced();
    assert_eq!(piece(&mut pieces).await, ":\n\n");
    feed.published(feed.mark());
    assert!(piece(&mut pieces).await.contains("event: reset"));
}

#[tokio::test(start_paused = true)]
async fn feeds_end_when_the_node_stops() {
    let feed = feed();
    let mut pieces = follow(&feed, None);
    piece(&mut pieces).await;
    feed.close();
    assert_eq!(pieces.next().await, None);
    assert_eq!(follow(&feed, None).next().await, None);
}
