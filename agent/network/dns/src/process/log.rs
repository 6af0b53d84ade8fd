//! Passes the process's log to the agent, which has the log file and its format. Without an agent it is dropped.

use std::fmt::{Debug, Write};

use tokio::sync::mpsc::Sender;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::Report;

pub(super) struct Relay(pub(super) Sender<Report>);

impl Subscriber for Relay {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO && metadata.target().starts_with("skiff")
    }

    fn event(&self, event: &Event<'_>) {
        let Ok(permit) = self.0.try_reserve() else { return };
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        permit.send(if *event.metadata().level() == Level::INFO {
            Report::Info(text)
        } else {
            Report::Warning(text)
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
