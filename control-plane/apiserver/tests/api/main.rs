//! The API over real HTTP, on a store in memory: what clients rely on.

mod access;
mod admission;
mod aggregated;
mod audits;
mod authentication;
mod client;
mod custom;
mod default_policy;
mod fairness;
mod identities;
mod kubelet;
mod limits;
mod lists;
mod namespaces;
mod node;
mod objects;
mod parts;
mod patches;
mod policies;
mod program;
mod proxies;
mod rules;
mod services;
mod streams;
mod watches;
mod webhooks;
