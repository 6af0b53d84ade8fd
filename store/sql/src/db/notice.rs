//! PostgreSQL's warnings during a commit.
//!
//! If its wait for the synchronous standby is cancelled, as by `pg_cancel_backend`, a commit succeeds with only a
//! warning that it might not have been replicated. sqlx passes warnings to `tracing` and nowhere else, so such a call
//! runs with a subscriber of its own.

use std::cell::RefCell;
use std::sync::LazyLock;

use tracing::field::Field;
use tracing::instrument::WithSubscriber;
use tracing::level_filters::LevelFilter;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, span};

use super::{DbError, DbErrorKind};

const TARGET: &str = "sqlx::postgres::notice";

static SUBSCRIBER: LazyLock<[Dispatch; 2]> =
    // With a single one, `tracing` caches the interest of whichever subscriber is current at a callsite's first use.
    LazyLock::new(|| [Dispatch::new(Warnings), Dispatch::new(Warnings)]);

tokio::task_local! {
    static WARNING: RefCell<Option<String>>;
}

/// Runs a call that commits.
///
/// # Errors
/// Those of the call; [`DbErrorKind::ConnectionLost`], which leaves the outcome open, after a warning.
pub(super) async fn without_warning<T>(call: impl Future<Output = Result<T, DbError>>) -> Result<T, DbError> {
    let checked = async {
        let done = call.with_subscriber(SUBSCRIBER[0].clone()).await?;
        match WARNING.with(RefCell::take) {
            None => Ok(done),
            Some(warning) => Err(DbError::new(
                DbErrorKind::ConnectionLost,
                format!("the database committed with a warning: {warning}"),
            )),
        }
    };
    WARNING.scope(RefCell::default(), checked).await
}

struct Warnings;

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN && metadata.target() == TARGET
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn std::fmt::Debug| {
            let text = format!("{value:?}");
            // The text follows `lc_messages`. The warning of transaction ID wraparound, which comes with every write
            // and must fail none, has a number in any language.
            if !text.contains(|c: char| c.is_ascii_digit()) {
                let _ = WARNING.try_with(|warning| warning.replace(Some(text)));
            }
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
