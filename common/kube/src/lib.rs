//! Typed Kubernetes objects, a client, informers, a work queue and an event recorder.
