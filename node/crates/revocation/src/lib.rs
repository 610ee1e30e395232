//! A node's part in revocation: the view that every decision reads, and its age; the outbox that
//! sends revocations to the federation; the status list indexes of new tokens; the published lists;
//! the feed of revocations; and tokens that are revoked indirectly, with another object.

mod abroad;
mod backlog;
mod cascade;
pub mod decoys;
mod feed;
mod impact;
mod indexes;
mod isolation;
mod issued_at;
mod notifier;
mod outbox;
mod own_lists;
mod pauses;
mod probe;
mod publish;
mod published;
mod report;
mod retry_queue;
mod sender;
mod upkeep;
mod view;
mod view_age;

pub use abroad::entries_abroad;
pub use backlog::Requester;
pub use cascade::{Cascade, RegisteredBorders, RegisteredClients};
pub use feed::{FEEDS_A_CLIENT_MAX, FEEDS_MAX, Feed, Mark, Position, TooManyFeeds};
pub use impact::{RevocationImpact, RevocationTally};
pub use indexes::{CreatedList, IndexError, ReservedIndex, StatusIndexes};
pub use isolation::Isolation;
pub use issued_at::IssuedAt;
pub use notifier::FeedNotifier;
pub use outbox::{Delivery, Draft, Outbox, SendOutcome};
pub use own_lists::{DrawError, EarlierLists, LISTS_FILE, draw_list};
pub use probe::{Divergence, Prober};
pub use publish::{Publisher, PublisherParts};
pub use published::{ListLookup, PublishedList, PublishedLists};
pub use report::ViewReport;
pub use sender::{OutboxParts, OutboxSender};
pub use upkeep::{PURGE_INTERVAL, Upkeep};
pub use view::SharedView;
pub use view_age::ViewAge;
