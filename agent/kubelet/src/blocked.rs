//! Why a container waits.

use std::time::Duration;

/// Why a container does not start yet.
#[derive(Debug, Default)]
pub(crate) struct Blocked {
    /// What its status is to say; `None` leaves it.
    pub(crate) waiting: Option<Waiting>,
    /// When to try again, if no event will say.
    pub(crate) retry: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Blocked {
    pub(crate) fn waiting(reason: &'static str, message: impl Into<String>) -> Blocked {
        Blocked { waiting: Some(Waiting { reason, message: message.into() }), retry: None }
    }

    pub(crate) fn retry_in(self, delay: Duration) -> Blocked {
        Blocked { retry: Some(delay), ..self }
    }
}

/// The runtime could not say whether it has an image.
impl From<skiff_cri::Error> for Blocked {
    fn from(error: skiff_cri::Error) -> Blocked {
        let blocked = match error.is_unavailable() {
            true => Blocked::default(),
            false => Blocked::waiting("ImageInspectError", format!("Failed to inspect image: {error}")),
        };
        blocked.retry_in(Duration::from_secs(2))
    }
}
