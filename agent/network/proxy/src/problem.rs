//! What is wrong with a Service; each becomes a Warning event.

use std::net::IpAddr;

use skiff_kube::ObjectKey;

use crate::quota::Excess;
use crate::route::Frontend;

/// Characters of a bad value that a message quotes.
const MAX_QUOTED: usize = 64;

/// Why a Service, or a part of it, is not programmed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Problem {
    #[error("{field} {value:?} is not valid and is ignored")]
    Invalid { field: &'static str, value: String },
    #[error("{0} is a loopback, link-local, multicast or unspecified address and is ignored")]
    Special(IpAddr),
    #[error("{0} is not served: the node needs that port itself")]
    Reserved(Frontend),
    #[error("{frontend} is not served: Service {owner} has it")]
    Conflict { frontend: Frontend, owner: ObjectKey },
    #[error("{0} is claimed by two of its ports; only one is served")]
    Duplicate(Frontend),
    #[error("only the first {limit} of its {what} are programmed")]
    Limit { what: &'static str, limit: usize },
    #[error(
        "it is not served: it needs {} entries (addresses times ports times endpoints), and the Services of its \
         namespace exceed their share, {} of this node's limit of {}", .0.entries, .0.share, .0.limit
    )]
    Quota(Excess),
    #[error("it is not served: the proxy panicked over it; please report this with the node's log")]
    Panicked,
    #[error("nft refuses its rules, so it is not served: {0}")]
    Refused(String),
    #[error("cannot listen on healthCheckNodePort {port}: {cause}")]
    HealthCheck { port: u16, cause: String },
}

impl Problem {
    pub(crate) fn invalid(field: &'static str, value: impl ToString) -> Problem {
        Problem::Invalid { field, value: value.to_string().chars().take(MAX_QUOTED).collect() }
    }

    /// The event's reason.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Problem::Invalid { .. } | Problem::Special(_) => "InvalidServiceValue",
            Problem::Reserved(_) => "ReservedPort",
            Problem::Conflict { .. } | Problem::Duplicate(_) => "ServiceAddressConflict",
            Problem::Limit { .. } | Problem::Quota(_) => "ServiceLimitExceeded",
            Problem::Refused(_) | Problem::Panicked => "FailedToProgramService",
            Problem::HealthCheck { .. } => "FailedToStartServiceHealthcheck",
        }
    }
}
